"""Remembers that a short search has found nothing, for one version of the campaign, its code and Brownout."""

from __future__ import annotations

import hashlib
import json
from pathlib import Path
from typing import cast

from ..config.campaign.file import Campaign
from ..config.campaign.toml_format import format_campaign
from ..config.rig.file import choose_boards, load_rig
from ..history.search_record import SearchRecord
from ..labs.run_part import RunPart
from ..protocols.check_module import list_imported_files
from ..util import resources
from ..util.disk_cache import cache_folder, store_in_cache


def locate_memory(campaign: Campaign) -> Path:
    files = [*Path(__file__).parents[1].rglob("*.py"), *resources.firmware_package_directory().rglob("*.py")]
    if campaign.checker is not None:
        files += list_imported_files(campaign.checker, campaign.sources[campaign.checker])
    if campaign.under_test is not None:
        from ..labs.components.flash_image import ROM  # that module needs Linux, as projects do

        files += ROM.rglob("*.py")
    rig = load_rig("sim")
    boards = [board.name for board in choose_boards(rig, campaign.name, campaign.voters, campaign.learners, 0)]
    program_digests = RunPart.of(campaign.subject).digest_program(rig, boards)
    versions = sorted((str(file), (status := file.stat()).st_mtime_ns, status.st_size) for file in files)
    # A `keys` that is written out limits the search, although it may equal the default.
    written = repr(campaign.document.values) if campaign.document is not None else ""
    inputs = [format_campaign(campaign), written, campaign.source, dict(campaign.sources), versions, program_digests]
    return cache_folder("searches") / f"{hashlib.sha256(json.dumps(inputs).encode()).hexdigest()}.json"


def recall(memory: Path) -> SearchRecord | None:
    try:
        return cast("SearchRecord", json.loads(memory.read_bytes()))
    except (OSError, ValueError):
        return None


def remember(memory: Path, record: SearchRecord) -> None:
    store_in_cache(memory, json.dumps(record).encode())
