"""Runs a loader outside the request that has created it, in its own application context of Flask.

Extensions keep their sessions for each context, and close them at its end. In a copy of the caller's context, a loader
would share the session of a running request, or open one that nothing closes.
"""

from typing import Any

from .._runtime import Loader


class FlaskCaller:
    def __init__(self, flask: Any) -> None:
        self._app = flask.current_app._get_current_object()
        # A connection in `g` belongs to its request. The function that has opened it opens another for the loader.
        self._values = {name: it for name, it in vars(flask.g).items() if not hasattr(type(it), "close")}

    async def load(self, loader: Loader, names: list[bytes]) -> dict[bytes, Any]:
        with self._app.app_context() as context:
            own = vars(context.g)
            own.update(self._values)
            try:
                return await loader(names)
            finally:
                # The handlers of the teardown must release only what the loader has acquired.
                for name in [name for name, it in self._values.items() if own.get(name) is it]:
                    own.pop(name, None)
