"""The heals that a run waits for: quiet ones, in which the clients fall silent, and those of the further round."""
