from celery import shared_task
from files.models import Document


@shared_task
def measure(document_id):
    document = Document.objects.get(id=document_id)
    document.size = document.file.size
    document.save()
