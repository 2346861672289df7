"""Communication between agents: frames over authenticated connections. The agent defines their content.

frames.py   the bytes of a frame, pure      base.py    the contract of a transport
zmq.py      over ZeroMQ, encrypted          authenticator.py     checks the keys of new connections
errors.py
"""
