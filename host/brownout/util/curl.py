"""Builds the command with which a gateway asks a device of the lab over HTTP."""

from __future__ import annotations

MAX_PAUSE_S = 10  # for so long a request is repeated, while the device answers that it is busy


def build_curl_command(url: str, *options: str, timeout_s: int = 5) -> list[str]:
    """Asks the device directly, whatever `http_proxy` and ~/.curlrc say; `-q` has that effect only in first place.

    After an answer such as 429 or 503, curl waits for a second, or as long as `Retry-After` says, and asks again.
    """
    direct = ["-q", "--noproxy", "*"]
    patient = ["--retry", str(MAX_PAUSE_S), "--retry-delay", "1", "--retry-max-time", str(MAX_PAUSE_S)]
    return ["curl", *direct, *patient, "--globoff", "-fsS", "--max-time", str(timeout_s), *options, "--", url]
