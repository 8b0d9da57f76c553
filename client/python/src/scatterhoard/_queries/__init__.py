"""Cached queries on PostgreSQL. The guide is `docs/library/queries.md` in the repository.

`schema.sql` gives each watched table a *version*, which changes with each commit. The key of a result has the versions
of its tables, so results are never invalidated. `reader` decides which versions a call may assume, and has the proof of
the bound. `commits` observes the commits of the ORM, which end that trust early.

This package does not import Django. Its adapter is the app `scatterhoard.queries`.
"""
