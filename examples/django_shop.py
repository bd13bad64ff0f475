"""A shop of Django, as `fastapi_shop.py`: its processes run in several data centers.

crdtkv up                                       # in one terminal
pip install django uvicorn
NODES=127.0.0.1:7401 uvicorn --app-dir examples django_shop:app --port 8001   # a process in eu
NODES=127.0.0.1:7501 uvicorn --app-dir examples django_shop:app --port 8002   # one in us
"""

import os

from django.conf import settings
from django.core.asgi import get_asgi_application
from django.http import HttpRequest, HttpResponse, JsonResponse
from django.urls import path
from django.views.decorators.http import require_POST

import crdtkv.sync

settings.configure(
    SECRET_KEY=os.environ.get("SECRET_KEY", "only for this example"),
    ALLOWED_HOSTS=["127.0.0.1"],
    ROOT_URLCONF=__name__,
    MIDDLEWARE=["django.contrib.sessions.middleware.SessionMiddleware"],
    SESSION_ENGINE="crdtkv.django",
    CACHES={"default": {"BACKEND": "crdtkv.django.Cache", "LOCATION": os.environ["NODES"]}},
)
kv = crdtkv.sync.connect(os.environ["NODES"])


@require_POST
def login(request: HttpRequest, name: str) -> HttpResponse:
    """Begin a session."""
    request.session["name"] = name
    return HttpResponse()


@require_POST
def add(request: HttpRequest, item: str) -> HttpResponse:
    """Put an item into the cart."""
    kv.set(f"cart:{request.session['name']}").add(item)
    return HttpResponse()


def cart(request: HttpRequest) -> HttpResponse:
    """Return what is in the cart."""
    return JsonResponse(sorted(kv.set(f"cart:{request.session['name']}").members()), safe=False)


urlpatterns = [path("login/<str:name>", login), path("cart/<str:item>", add), path("cart", cart)]
app = get_asgi_application()
