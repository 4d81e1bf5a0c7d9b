"""Uses an adjustable supply to find the voltages at which boards lose data, and those at which they shut down."""
