"""What the manifest of a run with servers says beyond the usual. Runs of earlier releases have none of these keys."""

SHARES_WRITES_KEY = "shares_writes"  # before the campaign, several boards took writes, and not only a leader
KEPT_CACHE_KEY = "why_cuts_keep_cache"  # on virtual boards; empty if a cut loses what was not synced
LINK_LIMIT_KEY = "link_faults_limit"  # what gets past a link fault, and why; empty if nothing does
ASKS_OTHERS_KEY = "client_asks_others"  # the client has connected to another address than it was given
NO_LEADER_KEY = "no_leader_ns"  # the times at which a fault looked for the leader, and the client named none
HOST_FILES_KEY = "written_host_files"  # on virtual boards: path -> whether its board read it again after a cut
UNSYNCED_FILES_KEY = "spared_unsynced_files"  # without disks: not synced at a cut, and read again after it
UNWATCHED_KEY = "files_unwatched"  # on virtual boards: the kernel could not tell which files the server uses
