"""Remembers that a short search has found nothing, for one version of the campaign, its code and Brownout."""

from __future__ import annotations

import hashlib
import json
from pathlib import Path
from typing import cast

from ..config.campaign.file import Campaign
from ..config.campaign.toml_format import format_campaign
from ..history.search_record import SearchRecord
from ..protocols.check_module import list_imported_files
from ..util import resources
from ..util.disk_cache import cache_folder, store_in_cache


def locate_memory(campaign: Campaign) -> Path:
    files = [*Path(__file__).parents[1].rglob("*.py"), *resources.firmware_package_directory().rglob("*.py")]
    if campaign.checker is not None:
        files += list_imported_files(campaign.checker, campaign.sources[campaign.checker])
    project_files: dict[str, bytes] = {}
    if campaign.under_test is not None:
        from ..labs.components.flash_image import ROM
        from ..subjects.own_firmware.projects.stored import ProjectCopy

        files += ROM.rglob("*.py")
        project_files = ProjectCopy(campaign.under_test).files
    versions = sorted((str(file), (status := file.stat()).st_mtime_ns, status.st_size) for file in files)
    # A `keys` that is written out limits the search, although it may equal the default.
    written = repr(campaign.document.values) if campaign.document is not None else ""
    inputs = [format_campaign(campaign), written, campaign.source, dict(campaign.sources), versions]
    inputs += [{name: hashlib.sha256(data).hexdigest() for name, data in project_files.items()}]
    return cache_folder("searches") / f"{hashlib.sha256(json.dumps(inputs).encode()).hexdigest()}.json"


def recall(memory: Path) -> SearchRecord | None:
    try:
        return cast("SearchRecord", json.loads(memory.read_bytes()))
    except (OSError, ValueError):
        return None


def remember(memory: Path, record: SearchRecord) -> None:
    store_in_cache(memory, json.dumps(record).encode())
