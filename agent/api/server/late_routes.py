"""A place in aiohttp's router for routes that are loaded when a request first needs one of them."""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable

from aiohttp import web


class LateRoutes(web.PlainResource):
    """A resource that passes requests on to a second router. aiohttp asks it last, because its path is the root.

    So no route of the first router may match a request that is meant for the second.
    """

    def __init__(self, load: Callable[[], Awaitable[web.UrlDispatcher]]) -> None:
        super().__init__("/")
        self._load = load
        self._loading = asyncio.Lock()
        self._router: web.UrlDispatcher | None = None

    async def resolve(self, request: web.Request) -> tuple[web.UrlMappingMatchInfo | None, set[str]]:
        """Return the matching route. Without one, return the methods that the request's path allows."""
        async with self._loading:
            if self._router is None:
                self._router = await self._load()
        match = await self._router.resolve(request)
        if isinstance(match.http_exception, web.HTTPMethodNotAllowed):
            return None, match.http_exception.allowed_methods
        return (match if match.http_exception is None else None), set()
