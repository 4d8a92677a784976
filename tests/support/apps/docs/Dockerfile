# The test hosts have no package index, so this base image has requirements.txt installed.
FROM django:5.2
ENV DJANGO_SETTINGS_MODULE=config.settings PYTHONUNBUFFERED=1
WORKDIR /app
COPY . .
CMD ["gunicorn", "config.wsgi", "--bind", "0.0.0.0:8000", "--threads", "4"]
