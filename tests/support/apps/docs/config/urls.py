from django.contrib import admin
from django.urls import path
from files import views

urlpatterns = [
    path("admin/", admin.site.urls),
    path("documents", views.documents),
    path("documents/<name>", views.upload),
    path("downloads/<name>", views.download),
    path("", views.summary),
]
