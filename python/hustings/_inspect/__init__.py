"""Answers questions about the code, the modules and the values of users."""
