"""`make mutants`: make small wrong changes to new code, and print those that no test notices.

1. `finding` lists the mutants of a file, and rewrites the file so that each of them can be switched on.
2. `workspace` puts the rewritten files into a temporary copy of the working tree.
3. `trials` runs the tests once with all mutants off, while `probe` records which mutants would have changed a value in
   each test. It then switches on one mutant at a time, and runs only those tests.
4. `plugin` runs each trial in a fork of a pytest process, so that the tests are collected only once.
"""
