"""Objects in one bucket."""

import io

import minio

from tests.system.apps.probe import BaseProbe

BUCKET = "uploads"


class Probe(BaseProbe):
    def connect(self):
        endpoint = f"{self.host}:{self.port}"
        self.client = minio.Minio(endpoint, access_key="editor", secret_key="a-long-test-phrase", secure=False)

    def set_up(self):
        self.client.make_bucket(BUCKET)

    def write(self, key):
        self.client.put_object(BUCKET, key, io.BytesIO(key.encode()), len(key))

    def read(self, key):
        try:
            response = self.client.get_object(BUCKET, key)
        except minio.S3Error as error:
            if error.code == "NoSuchKey":
                return None
            raise
        return response.data.decode()
