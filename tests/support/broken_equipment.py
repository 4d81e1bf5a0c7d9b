"""Makes one operation of a testbed's equipment fail."""

SECOND = 1_000_000_000


def break_operation(testbed, operation, for_s, when, error, has_begun=lambda: True):
    """It fails from its first call on. Returns a list that gets the times of the failures."""
    part, name = operation
    owner = getattr(testbed, part) if part else testbed
    sound_call, failed_ns = getattr(owner, name), []

    def call(*arguments, **options):
        if not has_begun() or (failed_ns and (not for_s or testbed.now_ns() > failed_ns[0] + for_s * SECOND)):
            return sound_call(*arguments, **options)
        if when == "after":
            sound_call(*arguments, **options)
        failed_ns.append(testbed.now_ns())
        raise error

    setattr(owner, name, call)
    return failed_ns
