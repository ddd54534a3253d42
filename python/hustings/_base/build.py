"""The notice for figures of speed that come from a build without optimisation."""

NOT_OPTIMISED = (
    "This build is not optimised, and many times slower than that of `pip install .`.\n"
    "In a clone, `make optimised` puts a fast build into .venv."
)
