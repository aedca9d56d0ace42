import django_rq
from django.db import transaction
from django.http import HttpRequest, JsonResponse
from django.urls import path

from shop.models import Customer, Order, send_receipt


def place_order(request: HttpRequest) -> JsonResponse:
    with transaction.atomic():
        customer = Customer.objects.create(name=request.POST["name"])
        order = Order.objects.create(customer=customer, cents=request.POST["cents"])
    django_rq.enqueue(send_receipt, order.id)
    return JsonResponse({"order": order.id})


urlpatterns = [path("orders", place_order)]
