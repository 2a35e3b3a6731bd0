"""This folder is a package so that pytest stops its servers when the SDK suite ends, not after the whole run."""
