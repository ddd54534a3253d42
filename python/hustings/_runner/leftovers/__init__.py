"""The coroutines, threads, context variables and garbage that an attempt leaves."""
