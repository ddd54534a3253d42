"""What an attempt leaves in its process: coroutines, threads, context variables and garbage."""
