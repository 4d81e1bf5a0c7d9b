"""The web pages: a table of runs, a live run, a comparison of two groups, a rig's switches, and metrics.

Every request's Host header is checked, and every page has a content security policy that lets it fetch only from this
server. Reports are served in a sandbox, since they may come from someone else. Must not switch anything (control.py).
"""

from __future__ import annotations

import asyncio
import contextlib
import json
import secrets
import time
from collections.abc import AsyncIterator, Mapping
from pathlib import Path
from typing import Any
from urllib.parse import quote

import anyio.to_thread
from starlette.applications import Starlette
from starlette.middleware import Middleware
from starlette.requests import Request
from starlette.responses import (
    HTMLResponse,
    JSONResponse,
    PlainTextResponse,
    RedirectResponse,
    Response,
    StreamingResponse,
)
from starlette.routing import Route
from starlette.types import ASGIApp, Receive, Scope, Send

from ...errors import RigError, UsageError
from ...history.folder import REPORT, TRIALS_FOLDER
from ...history.runs import has_outcome, summarize_campaigns
from ..report import templates
from . import guard, metrics
from .comparing import build_comparison_context, manifest_grouping_keys
from .control import RigControl
from .follow import RunFollower, encode_server_sent_event
from .run_files import MEDIA_TYPE_BY_SUFFIX, find_served_file, read_version
from .run_registry import MAX_RUNS_PER_PAGE, RunRegistry
from .viewer_queue import ViewerQueue

HEARTBEAT_INTERVAL_S = 1.0
MAX_VIEWERS = 64
LIVE_FOLDER = Path(__file__).parent
REPORT_FOLDER = LIVE_FOLDER.parent / "report"  # the style sheet and drawing scripts are shared with the report
# A report may run its own scripts and save images. It has no origin, so it cannot make requests to this server.
REPORT_SECURITY_POLICY = "sandbox allow-scripts allow-downloads; default-src 'none'; script-src 'unsafe-inline'; "
REPORT_SECURITY_POLICY += "style-src 'unsafe-inline'; img-src data: blob:"
WAY_BACK = '<nav aria-label="Pages"><a href="/">Runs</a><a href="/live">Live</a></nav>'  # it is added to each report


class HostCheckMiddleware:
    """Refuses requests for a Host that is not this machine; see guard.py."""

    def __init__(self, app: ASGIApp) -> None:
        self._app = app

    async def __call__(self, scope: Scope, receive: Receive, send: Send) -> None:
        if scope["type"] == "http":
            host = next((value for name, value in scope["headers"] if name == b"host"), b"")
            if not guard.is_local_host(host.decode("latin-1")):
                await PlainTextResponse("this Host is not served here\n", 403)(scope, receive, send)
                return
        await self._app(scope, receive, send)


class WebApp:
    """The web application. `closing_event` is set when the server is about to stop, to notify viewers."""

    def __init__(self, registry: RunRegistry, control: RigControl | None = None, *, single_run: bool = False) -> None:
        self.registry = registry
        self.control = control
        self.is_single_run = single_run
        self.closing_event = asyncio.Event()
        self.viewers: set[ViewerQueue] = set()
        self.snapshot_sent = asyncio.Event()  # set once a page has received a snapshot
        self.last_activity_s = time.monotonic()  # when a page was last requested or closed
        self._templates = templates.create_environment([LIVE_FOLDER, REPORT_FOLDER])

    def build_asgi_app(self) -> Starlette:
        routes = [
            Route("/", self.serve_run_list),
            Route("/live", self.serve_run_page),
            Route("/live/events", self.serve_event_stream),
            Route("/run/{name}", self.serve_run_page),
            Route("/run/{name}/events", self.serve_event_stream),
            Route("/run/{name}/version", self.serve_version),
            Route("/run/{name}/report", self.serve_file),
            Route("/run/{name}/{file:path}", self.serve_file),
            Route("/compare", self.serve_comparison),
            Route("/metrics", self.serve_metrics),
        ]
        if self.control is not None:
            routes.append(Route("/control", self.serve_control_page))
            routes.append(
                Route("/control/{what}", self.handle_control_request, methods=["GET", "POST", "PUT", "DELETE", "PATCH"])
            )

        @contextlib.asynccontextmanager
        async def lifespan(_app: Starlette) -> AsyncIterator[None]:
            self.registry.start()
            try:
                yield
            finally:
                await anyio.to_thread.run_sync(self.registry.close)

        exception_handlers: Any = {UsageError: self._error_response, RigError: self._error_response}
        return Starlette(
            routes=routes,
            lifespan=lifespan,
            exception_handlers=exception_handlers,
            middleware=[Middleware(HostCheckMiddleware)],
        )

    async def _error_response(self, _request: Request, error: Exception) -> Response:
        return PlainTextResponse(f"{error}\n", 404 if isinstance(error, UsageError) else 502)

    def notify_closing(self) -> None:
        """Notifies all viewers that the server is stopping."""
        self.closing_event.set()
        for viewer in self.viewers:
            viewer.wake_waiter()

    # Pages.

    def _render_page(self, template: str, **values: Any) -> HTMLResponse:
        self.last_activity_s = time.monotonic()
        nonce = secrets.token_urlsafe(16)
        html = self._templates.get_template(template).render(
            nonce=nonce, control=self.control is not None, single=self.is_single_run, **values
        )
        policy = (
            f"default-src 'none'; style-src 'unsafe-inline'; script-src 'nonce-{nonce}'; connect-src 'self'; "
            "img-src data:; base-uri 'none'; form-action 'self'; frame-ancestors 'none'"
        )
        headers = {
            "content-security-policy": policy,
            "referrer-policy": "no-referrer",
            "x-content-type-options": "nosniff",
            "cache-control": "no-store",
        }
        return HTMLResponse(html, headers=headers)

    async def serve_run_list(self, request: Request) -> Response:
        """One page of runs. Query parameters: `from` (runs to skip), `find` (search words), `verdict`."""
        all_rows = await anyio.to_thread.run_sync(self.registry.run_rows)
        filters = {name: request.query_params.get(name, "").strip() for name in ("find", "verdict")}
        rows = [row for row in all_rows if _matches_filters(row, **filters)]
        offset_text = request.query_params.get("from", "0")
        offset = (
            min(int(offset_text), len(rows))
            if offset_text.isascii() and offset_text.isdigit() and len(offset_text) < 10
            else 0
        )
        page_rows = rows[offset : offset + MAX_RUNS_PER_PAGE]
        group_keys = manifest_grouping_keys(self.registry.manifests(row["name"] for row in rows))
        context = {
            "first": offset,
            "total": len(rows),
            "most": MAX_RUNS_PER_PAGE,
            "base": str(self.registry.runs_folder),
        }
        studies = self.registry.list_studies()
        query_suffix = "".join(f"&{name}={quote(value)}" for name, value in filters.items() if value)
        context |= {
            "asked": filters,
            "every": len(all_rows),
            "history": summarize_campaigns(rows),
            "words": query_suffix,
        }
        return self._render_page("runs.html", rows=page_rows, keys=group_keys, studies=studies, **context)

    async def serve_run_page(self, request: Request) -> Response:
        name = request.path_params.get("name")
        if name is not None:
            await anyio.to_thread.run_sync(self.registry.get_follower, name)
        address = "/live" if name is None else f"/run/{quote(name)}"
        return self._render_page("run.html", address=address, base=str(self.registry.runs_folder))

    def serve_version(self, request: Request) -> Response:
        """The page of a run that is over asks for this, to learn whether the run has changed."""
        return PlainTextResponse(read_version(self.registry.find_folder(request.path_params["name"])))

    def serve_file(self, request: Request) -> Response:
        """The report of a run or a study, or a file that it links to."""
        self.last_activity_s = time.monotonic()
        folder = self.registry.find_folder(request.path_params["name"])
        # The report of a trial links to that of its run, which is written only at the end.
        is_way_back = request.path_params.get("file") == REPORT and (folder / TRIALS_FOLDER).is_dir()
        if is_way_back and not (folder / REPORT).exists():
            return RedirectResponse(f"/run/{quote(folder.name)}")
        path = find_served_file(folder, request.path_params.get("file", REPORT))
        content = path.read_bytes()
        if path.suffix == ".html":
            content = content.replace(b"</header>", f"</header>{WAY_BACK}".encode(), 1)
        headers = {"content-security-policy": REPORT_SECURITY_POLICY, "x-content-type-options": "nosniff"}
        return Response(content, media_type=MEDIA_TYPE_BY_SUFFIX[path.suffix], headers=headers)

    def serve_comparison(self, request: Request) -> Response:
        """Query parameters: `run` for each run, `by` (what to group by), and `swap` (the newest is the baseline)."""
        query = request.query_params
        rows = self.registry.run_rows()
        is_swapped = "swap" in query
        names = [row["name"] for row in rows if row["name"] in query.getlist("run")]
        if not is_swapped:
            names.reverse()
        key = query.get("by", "").strip() or None
        context: dict[str, Any] = {"document": None, "wrong": None}
        if "run" in query or "by" in query:  # the form was sent
            context = build_comparison_context([self.registry.runs_folder / name for name in names], key)
        swapped = request.url.remove_query_params("swap") if is_swapped else request.url.include_query_params(swap=1)
        return self._render_page(
            "compare.html",
            rows=rows,
            chosen=names,
            keys=manifest_grouping_keys(self.registry.manifests(names or [row["name"] for row in rows])),
            by=key,
            is_swapped=is_swapped,
            swap_link=f"/compare?{swapped.query}",
            **context,
        )

    async def serve_metrics(self, _request: Request) -> Response:
        text = await anyio.to_thread.run_sync(metrics.render_metrics, self.registry.followers())
        return Response(text, headers={"content-type": metrics.CONTENT_TYPE})

    # Events.

    async def serve_event_stream(self, request: Request) -> Response:
        if len(self.viewers) >= MAX_VIEWERS:
            return PlainTextResponse(f"{MAX_VIEWERS} pages are already connected\n", 503)
        name = request.path_params.get("name")
        pinned_follower = None if name is None else await anyio.to_thread.run_sync(self.registry.get_follower, name)
        headers = {"cache-control": "no-store", "x-accel-buffering": "no"}
        return StreamingResponse(self._stream_events(pinned_follower), media_type="text/event-stream", headers=headers)

    async def _stream_events(self, pinned_follower: RunFollower | None) -> AsyncIterator[bytes]:
        """Yields a snapshot, then updates. Sends a new snapshot if the client lags or another run begins."""
        viewer = ViewerQueue(asyncio.get_running_loop())
        current_follower: RunFollower | None = None
        final_message = encode_server_sent_event("goodbye", {})
        has_told_idle = False
        self.viewers.add(viewer)
        try:
            yield b"retry: 1000\n\n"
            while not self.closing_event.is_set():
                target_follower = pinned_follower or await anyio.to_thread.run_sync(self.registry.newest_follower)
                if target_follower is None and current_follower is not None:
                    final_message = encode_server_sent_event("removed", {})
                    break
                if target_follower is None:
                    yield b": nothing goes on\n\n"
                    await asyncio.sleep(0.2)
                    continue
                if target_follower is not current_follower or viewer.has_lagged:
                    if current_follower is not None and target_follower is not current_follower:
                        current_follower.unsubscribe(viewer)
                    current_follower, has_told_idle = target_follower, False
                    yield await anyio.to_thread.run_sync(current_follower.subscribe, viewer)
                    self.snapshot_sent.set()
                message = await viewer.wait_for_messages(HEARTBEAT_INTERVAL_S)
                if message is not None:
                    yield message
                elif viewer.has_lagged:
                    continue
                elif pinned_follower is not None and pinned_follower.has_ended:
                    # This frees one of the browser's six connections per server.
                    final_message = encode_server_sent_event("complete", {"version": pinned_follower.version})
                    break
                elif target_follower.has_ended and not has_told_idle:
                    has_told_idle = True
                    yield encode_server_sent_event("idle", {})
                else:
                    yield b": still here\n\n"
            if current_follower is not None:
                yield await anyio.to_thread.run_sync(current_follower.subscribe, viewer)
            yield final_message
        finally:
            self.viewers.discard(viewer)
            self.last_activity_s = time.monotonic()
            if current_follower is not None:
                current_follower.unsubscribe(viewer)

    # Switches.

    async def serve_control_page(self, _request: Request) -> Response:
        assert self.control is not None
        return self._render_page("control.html", boards=self.control.boards, rig=self.control.rig_name)

    async def handle_control_request(self, request: Request) -> Response:
        """POST with the token: {"action": .., "boards": [..]}."""
        assert self.control is not None
        rejection = guard.control_request_rejection(request.method, request.headers, self.control.token)
        if rejection is not None:
            return JSONResponse({"error": rejection[1]}, rejection[0])
        try:
            body = await _read_json_body(request)
            result = await self.control.handle_action(request.path_params["what"], body)
        except UsageError as error:
            return JSONResponse({"error": str(error)}, 400)
        except RigError as error:
            return JSONResponse({"error": str(error)}, 502)
        return JSONResponse(result)


MAX_BODY_BYTES = 16384


async def _read_json_body(request: Request) -> dict[str, Any]:
    data = b""
    async for chunk in request.stream():
        data += chunk
        if len(data) > MAX_BODY_BYTES:
            raise UsageError(f"a request of more than {MAX_BODY_BYTES} bytes")
    try:
        body = json.loads(data or b"{}")
    except ValueError:
        raise UsageError("the request is not JSON") from None
    if not isinstance(body, dict):
        raise UsageError("the request must be a JSON object")
    return body


def _matches_filters(row: Mapping[str, Any], find: str, verdict: str) -> bool:
    """True if a run has that verdict, and each search word occurs in one of its columns."""
    names = ("name", "campaign", "seed", "firmware", "rung", "rig", "found")
    text = " ".join([*(str(row[name]) for name in names), *row["set"], row["failed_test"] or ""]).lower()
    return (not verdict or has_outcome(row, verdict)) and all(word in text for word in find.lower().split())
