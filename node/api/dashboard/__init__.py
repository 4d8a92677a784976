"""The web dashboard: a static client of the public API, served at `/ui`.

*Files* (`assets.py`): `static/` holds plain ES modules, which need no build step. Vue and xterm.js are read from
installed Python distributions. Nothing is loaded before the first request, and no file is kept in memory. The
manual (`manual.py`) is served below `/ui/manual`.

*Sessions* (`sessions.py`): `orca web` asks for a one-time login code and puts it in the fragment of a URL. The page
exchanges the code, or an API token, for a session with the same identity, role and projects. The session secret is a
bearer token in `localStorage`, not a cookie: browsers send a host's cookies to all of its ports, including the ingress
proxy, where users' applications would receive them. Storage is separate for each port, and a browser never attaches a
bearer token by itself, so another site cannot forge a request. After single sign-on (`node.cluster.sso`), the secret is
the prefix of a session followed by an API token, which every node accepts.

*Untrusted text*: logs, names and messages are rendered only as text nodes. The content security policy allows no inline
script and no `eval`, and Trusted Types make the browser reject strings that are assigned as HTML.
"""
