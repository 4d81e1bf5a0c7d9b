"""Searches files, and all that is packed in them, for texts."""

import gzip
import io
import tarfile
import zipfile

import duckdb


def unpack(name, data, scratch):
    """Yields the name and contents of this file, or of all that is packed in it."""
    if name.endswith(".tar.gz"):
        with tarfile.open(fileobj=io.BytesIO(data)) as archive:
            for member in archive:
                yield from unpack(f"{name}/{member.name}", archive.extractfile(member).read(), scratch)
    elif name.endswith(".gz"):
        yield name, gzip.decompress(data)
    elif name.endswith(".zip"):
        with zipfile.ZipFile(io.BytesIO(data)) as archive:
            yield from ((f"{name}/{member}", archive.read(member)) for member in archive.namelist())
    elif name.endswith(".parquet"):
        scratch.write_bytes(data)
        yield name, repr(duckdb.read_parquet(str(scratch)).fetchall()).encode()
    else:
        yield name, data


def find_marks(paths, scratch, marks):
    """The names of the files that have one of these texts."""
    files = (file for path in paths if path.is_file() for file in unpack(str(path), path.read_bytes(), scratch))
    return [name for name, data in files if any(mark.encode() in data for mark in marks)]
