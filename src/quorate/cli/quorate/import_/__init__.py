"""`quorate import`: `declaration` has its flags and help, `command` runs it, and `text` formats its output."""
