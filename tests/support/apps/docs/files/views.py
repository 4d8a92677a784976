from django.conf import settings
from django.core.files.base import ContentFile
from django.http import Http404, HttpResponse, JsonResponse
from django.shortcuts import get_object_or_404
from files.models import Document
from files.tasks import measure


def summary(request):
    return JsonResponse({"release": settings.RELEASE, "documents": Document.objects.count()})


def documents(request):
    """List the documents whose file exists, with the size that the worker has found."""
    stored = [document for document in Document.objects.all() if document.file.storage.exists(document.file.name)]
    return JsonResponse({document.file.name: document.size for document in stored})


def download(request, name):
    file = get_object_or_404(Document, file=name).file
    if not file.storage.exists(file.name):
        raise Http404
    with file.open():
        return HttpResponse(file.read())


def upload(request, name):
    document = Document.objects.create(file=ContentFile(request.body, name))
    measure.delay(document.id)
    return JsonResponse({"id": document.id}, status=201)
