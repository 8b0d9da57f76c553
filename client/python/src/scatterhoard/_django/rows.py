"""Rows of Django's models: their tables, keys and initial values."""

from collections.abc import Mapping
from dataclasses import dataclass, replace
from typing import Any, Self

from django.db import models
from django.db.backends.base.base import BaseDatabaseWrapper

from .._rows import Row, Table, key_type
from .._writes.operations import Operation, Write, encode
from .fields import Field, check_saved, on_column, to_column, to_group, without_instance


@dataclass(frozen=True)
class ModelRow:
    """The result of `Writes.row`. Its methods return a new row."""

    _model: type[models.Model]
    _instance: models.Model | None
    _key: Mapping[Field, Any]
    """Empty with an instance."""
    _initial: Mapping[Field, Any] | None = None
    _group: object = ...

    def or_insert(self, fields: Mapping[str, object] | None = None, /, **others: object) -> Self:
        """An operation first creates the row if it is missing, with these values and the defaults of the model."""
        return replace(self, _initial=_by_field(self._model, {**(fields or {}), **others}))

    def with_group(self, group: object) -> Self:
        """As `Row.with_group`. An instance, or a row with one key field, stands for that key."""
        return replace(self, _group=group)


def model_row(target: object, key: Mapping[str, Any]) -> ModelRow:
    if isinstance(target, ModelRow) and not key:
        return target
    if isinstance(target, models.Model) and not key:
        check_saved(target)
        # Not `type`: `request.user` is a lazy object.
        return ModelRow(target._meta.model, target, {})
    if not (isinstance(target, type) and issubclass(target, models.Model) and key):
        raise TypeError(f"expected a saved instance, or writes.row(Model, pk=17), not {type(target).__qualname__}")
    if "pk" in key and len(parts := _primary_key(target)) > 1:
        others = {name: it for name, it in key.items() if name != "pk"}
        key = dict(zip((it.name for it in parts), key["pk"], strict=True)) | others
    fields = _by_field(target, key)
    if not _is_unique(set(fields)):
        raise ValueError(f"{', '.join(key)} is not a unique key of {target.__name__}")
    return ModelRow(target, None, fields)


def encode_for_model(row: ModelRow, operation: Operation, connection: BaseDatabaseWrapper) -> Write:
    model, verb = row._model, operation.verb
    creates = verb == "PUT" or (row._initial is not None and verb != "DELETE")
    if (creates or verb == "DELETE") and len(tables_of(model)) > 1:
        raise ValueError(f"a {model.__name__} is in several tables, so a queue cannot create or delete it")
    values: dict[Field, Any] = {}
    owners: set[type[models.Model]] = set()
    if verb in ("PUT", "UPDATE"):
        values = _by_field(model, operation.value)
        owners = {field.model for field in values}
        operation = Operation(verb, value=_columns(values, connection))
    elif verb != "DELETE":
        field = _field(model, operation.column)
        owners, operation = {field.model}, on_column(field, operation, connection)
    if len(owners) > 1:
        raise ValueError(f"these fields of {model.__name__} are in several tables; update each table by itself")
    owner = owners.pop() if owners else tables_of(model)[0]
    target = table_row(row, owner, connection)
    if creates:
        initial = _initial_values(row, _key_in(row, owner), values)
        target = target.or_insert(_columns(initial, connection))
    return encode(target, operation)


def tables_of(model: type[models.Model]) -> list[type[models.Model]]:
    """Returns the models whose tables have the fields."""
    return list(dict.fromkeys(field.model for field in model._meta.concrete_fields))


def table_row(row: ModelRow, owner: type[models.Model], connection: BaseDatabaseWrapper) -> Row:
    key = _columns(_key_in(row, owner), connection)
    # Django has no setting for a schema, so people write '"schema"."table"'.
    table_name = owner._meta.db_table.replace('"', "").replace("`", "")
    table = Table(table_name, {name: key_type(it) for name, it in key.items()})
    group = row._group
    if isinstance(group, models.Model | ModelRow):
        parent = model_row(group, {})
        (field, value), *others = (parent._key or _key_in(parent, parent._model)).items()
        if others:
            raise ValueError("a row that stands for a group needs a key of one field")
        group = to_group(field, value, connection)
    return table.row(**key) if group is ... else table.row(**key).with_group(group)


def _columns(values: Mapping[Field, Any], connection: BaseDatabaseWrapper) -> dict[str, Any]:
    return {str(field.column): to_column(field, value, connection) for field, value in values.items()}


def _field(model: type[models.Model], name: str) -> Field:
    fields = [it for it in model._meta.concrete_fields if not getattr(it, "generated", False)]
    for field in fields:
        if name in (field.name, field.attname) or (name == "pk" and field is model._meta.pk):
            return field
    raise ValueError(f"{model.__name__} has no field {name!r} to write; it has {', '.join(it.name for it in fields)}")


def _by_field(model: type[models.Model], values: Mapping[str, Any]) -> dict[Field, Any]:
    by_field = {_field(model, name): value for name, value in values.items()}
    if len(by_field) < len(values):
        raise ValueError(f"two of these name the same field: {', '.join(values)}")
    return by_field


def _primary_key(model: type[models.Model]) -> list[Field]:
    return list(getattr(model._meta, "pk_fields", [model._meta.pk]))


def _is_unique(fields: set[Field]) -> bool:
    first = next(iter(fields))
    meta = first.model._meta
    keys = [*meta.unique_together, *(it.fields for it in meta.total_unique_constraints)]
    if fields == set(_primary_key(first.model)) or (len(fields) == 1 and first.unique):
        return True
    return any(fields == set(map(meta.get_field, names)) for names in keys)


def _key_in(row: ModelRow, owner: type[models.Model]) -> dict[Field, Any]:
    """Returns the key of the row in the table of its model, or of a parent."""
    if row._instance is not None:
        return {field: getattr(row._instance, field.attname) for field in _primary_key(owner)}
    if all(field.model is owner for field in row._key):
        return dict(row._key)
    equal: list[Field] = [row._model._meta.pk]
    while isinstance(link := equal[-1], models.OneToOneField) and link.remote_field.parent_link:
        equal.append(link.target_field)
    (field, value), *others = row._key.items()
    if others or field not in equal or owner._meta.pk not in equal:
        raise ValueError(f"{field} is no key in the table of {owner.__name__}; use an instance")
    return {owner._meta.pk: without_instance(field, value)}


def _initial_values(row: ModelRow, key: dict[Field, Any], assigned: dict[Field, Any]) -> dict[Field, Any]:
    """Django keeps its defaults out of the database."""
    initial = {field: it for field, it in (row._initial or {}).items() if field not in key}
    known = assigned | initial | key
    new = row._model(**{field.attname: without_instance(field, it) for field, it in known.items()})
    for field in row._model._meta.concrete_fields:
        if field in known or isinstance(field, models.AutoField) or getattr(field, "generated", False):
            continue
        value = field.pre_save(new, add=True)
        default = getattr(field, "db_default", models.NOT_PROVIDED)
        if hasattr(value, "resolve_expression") and default is not models.NOT_PROVIDED:
            # A load needs the constants, because it does not know the defaults of the table.
            if not hasattr(default, "resolve_expression"):
                initial[field] = default
        elif value is None and not field.null and row._instance is not None:
            initial[field] = getattr(row._instance, field.attname)
        else:
            initial[field] = value
    return initial
