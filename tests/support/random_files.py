"""Shell scripts that write files of random names, sizes and kinds into a busybox container."""

import shlex

DIRECTORIES = ("/app", "/app/cache", "/tmp", "/var/log/app", "/var/lib/db", "/run/app", "/srv/__pycache__", "/etc/app")
NAMES = (
    "000003.log",
    "install.lock",
    "app.pid",
    "sess_1",
    ".sh_history",
    "db-wal",
    "a b",
    "-n",
    "ü\n*",
    ".wh",
    "x" * 200,
)
"""Most are names that a program might take for temporary."""
SIZES = (0, 1, 511, 4096, 70_000, 3_000_000)
_ROOTS = "/app /tmp /var /run/app /srv /etc/app /bin"
MANIFEST = f"""
{{ busybox find {_ROOTS} -type d -exec busybox stat -c '%n %F %a %u %g' {{}} +
  busybox find {_ROOTS} ! -type d -exec busybox stat -c '%N %F %a %u %g %s %h' {{}} +
  busybox find {_ROOTS} -type f -exec busybox md5sum {{}} +
}} 2>/dev/null | busybox sort
"""
"""A script that describes everything that the other scripts can change."""


class RandomFiles:
    """Each script builds on the files of the earlier ones."""

    def __init__(self, rng):
        self._rng = rng
        self._regular = []
        self._used = set()
        self._of_image = ["/bin/yes", "/bin/stty", "/bin/date"]

    def script(self, changes=25):
        lines = ["set -e", f"mkdir -p {' '.join(DIRECTORIES)}"]
        lines += (self._change() for _ in range(changes))
        return "\n".join(lines)

    def _new_path(self):
        path = f"{self._rng.choice(DIRECTORIES)}/{self._rng.choice(NAMES)}"
        while path in self._used:
            directory, _, name = path.rpartition("/")
            path = f"{directory}/{self._rng.randrange(1000)}{name}"
        self._used.add(path)
        return shlex.quote(path)

    def _change(self):
        rng, path = self._rng, self._new_path()
        content = f"busybox yes {rng.randrange(10**9)} | head -c {rng.choice(SIZES)}"
        if not self._regular or rng.random() < 0.5:
            self._regular.append(path)
            return f"{content} >{path}"

        earlier = rng.choice(self._regular)
        if rng.random() < 0.1:
            self._regular.remove(earlier)
            return f"busybox rm {earlier}"
        return rng.choice(
            (
                f"{content} >>{earlier}",
                f"busybox chown {rng.randrange(70_000)}:{rng.randrange(70_000)} {earlier}",
                f"busybox chmod {rng.randrange(0o10000):o} {earlier}",
                f"busybox ln {earlier} {path}",
                f"busybox ln -s {earlier} {path}",
                f"busybox ln -s /nowhere {path}",
                f"busybox mkfifo {path}",
                f"mkdir -m 700 {path}",
                f"busybox truncate -s 20M {path}; {content} >>{path}",
                f"busybox rm -f {rng.choice(self._of_image)}",
            )
        )
