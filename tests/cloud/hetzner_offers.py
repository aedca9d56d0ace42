"""Locations, server types, prices and images, in Hetzner's form. The figures are made up."""

from web import Json
from world import CREATED

REGION, PLAN, SOLD_OUT_PLAN, ARM_PLAN = "fsn1", "cx23", "cx53", "cax11"


def location(id: int, name: str, title: str, city: str, country: str) -> Json:
    place = {"country": country, "city": city, "latitude": 50.5, "longitude": 12.4, "network_zone": "eu-central"}
    return {"id": id, "name": name, "description": title, **place}


LOCATIONS = {
    "fsn1": location(1, "fsn1", "Falkenstein DC Park 1", "Falkenstein", "DE"),
    "nbg1": location(2, "nbg1", "Nuremberg DC Park 1", "Nuremberg", "DE"),
    "hel1": location(3, "hel1", "Helsinki DC Park 1", "Helsinki", "FI"),
}


def money(net: float) -> Json:
    return {"net": f"{net:.10f}", "gross": f"{net * 1.19:.16f}"}


def price(region: str, monthly: float) -> Json:
    return {"location": region, "price_hourly": money(round(monthly / 624, 4)), "price_monthly": money(monthly)}


def server_type(id: int, name: str, cores: int, memory: int, disk: int, monthly: float, where: str = "fsn1 nbg1 hel1") -> Json:
    ended = {"announced": "2025-10-01T00:00:00Z", "unavailable_after": CREATED} if name == "cx22" else None
    traffic = {"included_traffic": 20 << 40, "price_per_tb_traffic": money(1)}
    return {
        **{"id": id, "name": name, "description": name.upper(), "cores": cores, "memory": memory, "disk": disk},
        **{"storage_type": "local", "cpu_type": "dedicated" if name.startswith("ccx") else "shared"},
        **{"architecture": "arm" if name.startswith("cax") else "x86", "deprecated": bool(ended), "deprecation": ended},
        "prices": [price(region, monthly) | traffic for region in where.split()],
        "locations": [
            {"id": LOCATIONS[region]["id"], "name": region, "deprecation": ended, "recommended": name == PLAN}
            | {"available": not ended and (name, region) != (SOLD_OUT_PLAN, REGION)}
            for region in where.split()
        ],
    }


SERVER_TYPES = [
    server_type(104, "cx22", 2, 4, 40, 3.79),
    server_type(114, "cx23", 2, 4, 40, 3.99),
    server_type(115, "cx33", 4, 8, 80, 6.49),
    server_type(117, "cx53", 16, 32, 320, 22.49),
    server_type(45, "cax11", 2, 4, 40, 4.49),
    server_type(96, "ccx13", 2, 8, 80, 15.99, "hel1"),
]

PRICING = {
    "currency": "EUR",
    "vat_rate": "19.000000",
    "primary_ips": [{"type": kind, "prices": [price(each, net) for each in LOCATIONS]} for kind, net in (("ipv6", 0), ("ipv4", 0.5))],
    "floating_ips": [{"type": "ipv4", "prices": [{"location": each, "price_monthly": money(3)} for each in LOCATIONS]}],
    "floating_ip": {"price_monthly": money(3)},
    "image": {"price_per_gb_month": money(0.011)},
    "volume": {"price_per_gb_month": money(0.044)},
    "server_backup": {"percentage": "20.000000"},
    "server_types": [{name: each[name] for name in ("id", "name", "prices")} for each in SERVER_TYPES],
    "load_balancer_types": [],
}


def image(id: int, name: str, architecture: str) -> Json:
    flavor, _, version = ("ubuntu-24.04" if name == "docker-ce" else name).partition("-")
    return {
        **{"id": id, "name": name, "description": name, "type": "app" if name == "docker-ce" else "system", "status": "available"},
        **{"os_flavor": flavor, "os_version": version, "architecture": architecture, "image_size": None, "disk_size": 5},
        **{"created": CREATED, "deprecated": CREATED if name == "debian-11" else None, "deleted": None, "created_from": None},
        **{"bound_to": None, "rapid_deploy": True, "protection": {"delete": False}, "labels": {}},
    }


NAMES = ["debian-11", "debian-12", "ubuntu-24.04", "docker-ce", "debian-13", "rocky-9"]
IMAGES = [image(1000 + 2 * at + arm, name, "arm" if arm else "x86") for at, name in enumerate(NAMES) for arm in (0, 1)]
