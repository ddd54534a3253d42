"""Sends the modules and data files of a script to nodes that lack them."""
