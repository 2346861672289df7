"""The use cases: each checks a request and proposes one command.

Every request of a client is a method here; the HTTP API only translates. A method returns rows, or raises `Refusal`.
A result that is no row, such as `PoolView`, is sent as it is: its name, fields and docstring are part of the API.
Everything that a run needs is checked and stored before the run is proposed, so an accepted run can be rendered (P1).
"""
