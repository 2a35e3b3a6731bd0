"""The service layer: each use case is implemented here once, with its authorization and usage logging.

HTTP handlers, MCP tools, commands and `Memory` on a folder parse their input, call one method of `Services` and render
the result. Nothing here depends on HTTP, the command line or the settings; `server.bootstrap` provides the ports.
"""
