"""Regions, sizes and images, in DigitalOcean's form. The figures are made up."""

from web import Json
from world import CREATED

REGION, PLAN, SOLD_OUT_PLAN = "fra1", "s-2vcpu-4gb", "s-8vcpu-16gb"
TITLES = {"nyc3": "New York 3", "ams2": "Amsterdam 2", "ams3": "Amsterdam 3", "fra1": "Frankfurt 1"}
OPEN = ["nyc3", "ams3", "fra1"]


def size(slug: str, vcpus: int, memory: int, disk: int, monthly: float, regions: list[str] = OPEN) -> Json:
    prices = {"price_monthly": monthly, "price_hourly": round(monthly / 672, 5), "transfer": 4.0}
    offer = {"regions": regions, "available": slug != SOLD_OUT_PLAN, "description": "Basic" if slug[0] == "s" else "CPU-Optimized"}
    return {"slug": slug, "vcpus": vcpus, "memory": memory, "disk": disk, **prices, **offer}


def region(slug: str) -> Json:
    sizes = [each["slug"] for each in SIZES.values() if each["available"] and slug in each["regions"]]
    return {"slug": slug, "name": TITLES[slug], "features": ["backups", "ipv6", "metadata"], "available": slug in OPEN, "sizes": sizes}


def image(id: int, slug: str, distribution: str, name: str) -> Json:
    return {
        **{"id": id, "slug": slug, "distribution": distribution, "name": name, "description": f"{distribution} {name}", "type": "base"},
        **{"public": True, "regions": OPEN, "created_at": CREATED, "min_disk_size": 7, "size_gigabytes": 0.5, "tags": []},
        "status": "available",
    }


SIZES = {
    each["slug"]: each
    for each in [
        size("s-1vcpu-512mb-10gb", 1, 512, 10, 4),
        size("s-1vcpu-2gb", 1, 2048, 50, 12),
        size(PLAN, 2, 4096, 80, 24),
        size(SOLD_OUT_PLAN, 8, 16384, 320, 96),
        size("c-2", 2, 4096, 25, 42, ["nyc3"]),
    ]
}
REGIONS = {slug: region(slug) for slug in TITLES}
DISTRIBUTIONS = [
    image(1001, "debian-12-x64", "Debian", "12 x64"),
    image(1002, "ubuntu-24-04-x64", "Ubuntu", "24.04 (LTS) x64"),
    image(1003, "rockylinux-9-x64", "Rocky Linux", "9 x64"),
    image(1004, "debian-13-x64", "Debian", "13 x64"),
    image(1005, "debian-11-x64", "Debian", "11 x64"),
]
APPLICATIONS = [image(1006, "docker-20-04", "Ubuntu", "Docker on Ubuntu 22.04")]
