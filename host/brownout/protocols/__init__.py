"""The host's knowledge of protocols: their messages, events, operations and votes.

The check in a protocol's own folder is also a module of this package, such as `brownout.protocols.check_work`.
"""

from .. import resources

__path__ += map(str, resources.protocol_folders())
