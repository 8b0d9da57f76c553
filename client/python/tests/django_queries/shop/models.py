"""A shop for the tests of cached queries."""

import uuid

from django.contrib.postgres.fields import ArrayField, DateTimeRangeField
from django.db import models


class Tag(models.Model):
    name = models.TextField()


class Shop(models.Model):
    name = models.TextField()

    class Meta:
        db_table = "Shops"


class ProductQuerySet(models.QuerySet):
    def named(self, name):
        return self.filter(name=name)


class Product(models.Model):
    shop = models.ForeignKey(Shop, models.CASCADE)
    name = models.TextField()
    tags = models.ManyToManyField(Tag)
    price = models.DecimalField(max_digits=5, decimal_places=2, default="3.20")
    code = models.UUIDField(default=uuid.uuid4)
    details = models.JSONField(default=dict)
    image = models.BinaryField(default=b"\0\xff")
    sizes = ArrayField(models.IntegerField(), default=list)
    season = DateTimeRangeField(null=True)
    created = models.DateTimeField(auto_now_add=True)

    objects = ProductQuerySet.as_manager()


class Book(Product):
    author = models.TextField()


class Visit(models.Model):
    """It is not watched."""

    product = models.ForeignKey(Product, models.CASCADE)


class Label(Tag):
    """It replaces methods as packages do, without `super`."""

    save = Tag.save

    class Meta:
        proxy = True

    @classmethod
    def from_db(cls, db, field_names, values):
        instance = cls(*values)
        instance._state.adding, instance._state.db = False, db
        return instance
