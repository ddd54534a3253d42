"""One module for each group of ``help.GROUPS``. It has a ``define_NAME`` for each command,
which adds the arguments to a parser and returns the function that runs it."""
