"""`quorate recover`.

`declaration` has its flags and help, `command` runs it, `running` asks whether the cluster still runs, and `text`
formats the output.
"""
