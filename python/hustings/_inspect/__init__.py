"""Answers questions about the code, the modules and the values of users.

Its guesses are frozen, since stored results depend on them. A new case gets an explicit marker.
"""
