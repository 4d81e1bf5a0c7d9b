"""A WebREPL to which nobody connects."""

from stock import use


def start(*arguments, **options):
    use("WebREPL")


start_foreground = stop = start
