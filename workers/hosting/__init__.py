"""Hosting of workers: partition assignment, and the Faust process that runs them."""
