from django.conf import settings
from django.core.files.base import ContentFile
from django.http import JsonResponse
from files.models import Document
from files.tasks import measure


def summary(request):
    return JsonResponse({"release": settings.RELEASE, "documents": Document.objects.count()})


def documents(request):
    """List the documents whose file exists, with the size that the worker has found."""
    stored = [document for document in Document.objects.all() if document.file.storage.exists(document.file.name)]
    return JsonResponse({document.file.name: document.size for document in stored})


def upload(request, name):
    document = Document.objects.create(file=ContentFile(request.body, name))
    measure.delay(document.id)
    return JsonResponse({"id": document.id}, status=201)
