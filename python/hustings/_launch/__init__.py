"""Starts clusters on other machines, by SSH or Slurm, and finds them again."""
