"""Reads the file system images that Brownout builds."""

from brownout.hardware.flashing.board_image import BLOCK_BYTES, LITTLEFS_GEOMETRY


def read_littlefs_image(image):
    """Returns the files in a LittleFS image, as path -> content."""
    import littlefs

    context = littlefs.UserContext(len(image))
    context.buffer[:] = image
    # `mount=True` would format what it cannot mount.
    volume = littlefs.LittleFS(context, mount=False, block_count=len(image) // BLOCK_BYTES, **LITTLEFS_GEOMETRY)
    volume.mount()
    files = {}
    for folder, _folders, names in volume.walk("/"):
        for name in names:
            path = f"{folder.rstrip('/')}/{name}".lstrip("/")
            with volume.open(path, "rb") as file:
                files[path] = file.read()
    return files
