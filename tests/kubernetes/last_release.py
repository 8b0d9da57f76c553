"""The release whose chart and example are compared with the current ones, and upgraded."""

RELEASED = "0.1.5"
COMMIT = "34d5ca31"
