"""`shops/models.py` of `thread_tenants.py`."""

import crum
import pghistory
from django.db import models
from django_multitenant.models import TenantModel


class Shop(TenantModel):
    class TenantMeta:
        tenant_field_name = "id"


@pghistory.track(pghistory.InsertEvent())
class Order(TenantModel):
    shop = models.ForeignKey(Shop, models.CASCADE)
    author = models.TextField(null=True)

    class TenantMeta:
        tenant_field_name = "shop_id"

    def save(self, *args, **kwargs):
        self.author = crum.get_current_user()
        super().save(*args, **kwargs)
