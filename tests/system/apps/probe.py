"""What an app's probe has to do. Probes run in processes of their own, which have only the app's `requirements`."""


class BaseProbe:
    """One client of an app. A record has a key, and its content is that key again.

    Any method raises an exception if the app does not respond properly. The caller then connects again.
    """

    write_batch = None
    """A method that writes a list of keys with the client's own batching. Without it, several clients write at once."""

    def __init__(self, host, port, account, has_setting):
        """`account` is the result of `set_up`. `has_setting` says whether the app's `setting` is to be followed."""
        self.host = host
        self.port = port
        self.url = f"http://{host}:{port}"
        self.account = account
        self.has_setting = has_setting
        self.connect()

    def connect(self):
        """Create the client."""

    def set_up(self):
        """Prepare a new installation, and return any JSON that later clients need, such as a token."""

    def apply_setting(self):
        """Make the changes of the app's `setting` that go through its API."""

    def write(self, key):
        """Write one record, and return only if the app has acknowledged it."""
        raise NotImplementedError

    def read(self, key):
        """Return the content of one record, or None if the app says that it has none."""
        raise NotImplementedError

    def stored(self, keys):
        """Return those of the keys whose records are intact."""
        return [key for key in keys if self.read(key) == key]
