"""One module for each group of ``help.GROUPS``. Its ``COMMANDS`` has a function for each command,
which adds the arguments to a parser and returns the function that runs it."""
