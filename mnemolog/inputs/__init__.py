"""Turn a caller's input, such as Python objects, local times and text files, into the domain's values."""
