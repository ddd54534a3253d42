"""The journal of a plain task. It has the task's children, and the signals that the task sends."""
