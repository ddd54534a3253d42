"""The coroutines, threads, context variables and garbage that an attempt leaves.

A context variable names the *scope* of the calling code: its attempt, step or initializer. Output,
coroutines and threads are attributed through it.
"""
