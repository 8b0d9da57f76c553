"""The release whose chart and example are compared with the current ones, and upgraded."""

RELEASED = "0.1.6"
COMMIT = "22c94aee"
