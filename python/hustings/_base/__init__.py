"""Small modules that all layers use. They know nothing of clients, runners or nodes."""
