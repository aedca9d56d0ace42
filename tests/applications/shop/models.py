from django.db import models


class Customer(models.Model):
    name = models.TextField()


class Coupon(models.Model):
    code = models.TextField(unique=True)


class Order(models.Model):
    customer = models.ForeignKey(Customer, models.CASCADE)
    cents = models.IntegerField()
    created_at = models.DateTimeField(auto_now_add=True)


class Receipt(models.Model):
    order_number = models.BigIntegerField()


def send_receipt(order: int) -> None:
    Receipt.objects.create(order_number=order)
