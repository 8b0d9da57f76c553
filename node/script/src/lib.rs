//! Lua scripts and functions with the API of Redis.
