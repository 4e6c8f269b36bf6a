"""`quorate member replace` and `quorate maintain`, against Quorate and upstream members."""
