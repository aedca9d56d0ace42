"""What the benchmarks share: a Mainstay of their own, raw engines as peers, interleaved rounds, medians."""
import argparse, json, os, pwd, random, shutil, signal, socket, statistics, subprocess, tempfile, time, urllib.request
from contextlib import ExitStack, contextmanager
from datetime import datetime

ROOT = os.path.dirname(os.path.dirname(os.path.abspath(__file__)))
BIN = os.environ.get("BIN", os.path.join(ROOT, "target/release/mainstay"))
OURS = "Mainstay"
GB_PER_SCALE = 0.015
MOST_MEMORY = 512e6


def executable(path):
    found = shutil.which(path)
    if not found:
        raise argparse.ArgumentTypeError(f"{path} is not an executable program")
    return os.path.abspath(found)


def gigabytes(text):
    if not 0 < float(text) < float("inf"):
        raise argparse.ArgumentTypeError("the size must be above 0")
    return float(text)


def scale_of_size(text):
    return max(1, round(gigabytes(text) / GB_PER_SCALE))


def parser(rounds, scale=20, against=False, sizes=None, description=None):
    """The shared options. A benchmark that has `sizes` runs once for each, and has no scale."""
    p = argparse.ArgumentParser(description=description)
    p.add_argument("--rounds", type=int, default=rounds)
    if sizes:
        p.add_argument("--sizes", "--size", type=gigabytes, nargs="+", default=sizes, metavar="GB")
        p.add_argument("--scale", help="ignored; bench/run.sh gives it to every benchmark")
    else:
        p.add_argument("--scale", type=int, default=scale, help="pgbench scale: about 15 MB each")
    if against:
        p.add_argument("--against", type=executable, metavar="PROGRAM", help="another build of Mainstay, which runs in the same rounds")
        p.add_argument("--main-peer", action="store_true", help="run only the peer that the first table of benchmarks.md names")
        if not sizes:
            p.add_argument("--size", type=scale_of_size, dest="scale", default=scale, metavar="GB", help="the scale that gives about this size")
    return p


def arguments(rounds, scale=20, named=(), against=False):
    p = parser(rounds, scale, against)
    for name in named:
        p.add_argument(name)
    return p.parse_args()


def builds(options):
    """The programs to measure, by their names in tables: this build, and that of --against."""
    if not options.against:
        return {OURS: BIN}
    version = run(options.against, "--version").strip().partition(" ")[2]
    return {OURS: BIN, f"{OURS} {version}": options.against}


@contextmanager
def installations(options, parent=None, flags=()):
    """A running Mainstay for each of `builds`, by name."""
    with ExitStack() as stack:
        yield {name: stack.enter_context(Mainstay(parent, flags, program)) for name, program in builds(options).items()}


def shuffled(contestants):
    """The items of a dict in the order of one round, so that no contestant always follows the same one."""
    return random.sample(list(contestants.items()), len(contestants))


def step_seconds(steps):
    """The seconds of each step of an operation that has run."""
    ran = [step for step in steps if step["started_at"] and step["finished_at"]]
    return {s["name"]: (datetime.fromisoformat(s["finished_at"]) - datetime.fromisoformat(s["started_at"])).total_seconds() for s in ran}


def describe_steps(steps):
    return ", ".join(f"{name} {seconds:.2f}" for name, seconds in step_seconds(steps).items() if seconds >= 0.05)


def free_port(host="127.0.0.1"):
    with socket.socket() as s:
        s.bind((host, 0))
        return s.getsockname()[1]


def as_user(name):
    """What makes a subprocess run as this user, where we may."""
    if not name or os.geteuid():
        return {}
    who = pwd.getpwnam(name)
    return {"user": who.pw_uid, "group": who.pw_gid, "extra_groups": []}


def run(*argv, env=None, stdin=None, user=None, check=True):
    r = subprocess.run(list(argv), env=env, input=stdin, capture_output=True, text=True, **as_user(user))
    if check and r.returncode:
        raise SystemExit(f"{' '.join(argv)}: {r.returncode}: {r.stderr[-600:]}{r.stdout[-300:]}")
    return r.stdout


class Mainstay:
    def __init__(self, parent=None, flags=(), program=BIN):
        self.parent, self.flags, self.program = parent, flags, program

    def __enter__(self):
        self.dir = tempfile.mkdtemp(prefix="mainstay-bench-", dir=self.parent)
        os.chmod(self.dir, 0o755)
        self.url = f"http://127.0.0.1:{free_port()}"
        self.log = open(self.dir + "/up.log", "ab")
        # Another build installs its own engines, as it may not be able to run those that this one has fetched.
        env = {name: value for name, value in os.environ.items() if self.program == BIN or name != "MAINSTAY_ENGINE_DIRS"}
        # Each benchmark turns on what its peer has too. Earlier builds turn on nothing by default.
        bare = ["--no-default-protection"] if self.program == BIN else []
        self.proc = subprocess.Popen([self.program, "up", "--data-dir", self.dir + "/data", "--listen", self.url[7:], *bare, *self.flags], env=env, stdout=self.log, stderr=self.log)
        for _ in range(600):
            try:
                if urllib.request.urlopen(self.url + "/readyz", timeout=1).status == 200:
                    break
            except OSError:
                time.sleep(0.05)
        self.env = dict(os.environ, MAINSTAY_SERVER=self.url, MAINSTAY_TOKEN=open(self.dir + "/data/admin.token").read().strip())
        return self

    def cli(self, *args):
        out = run(self.program, *args, "--output", "json", env=self.env)
        return json.loads(out) if out.strip() else None

    def get(self, path):
        """A request to the API, which costs the processors less than `cli`."""
        request = urllib.request.Request(f"{self.url}/api/v1{path}", headers={"Authorization": f"Bearer {self.env['MAINSTAY_TOKEN']}"})
        with urllib.request.urlopen(request, timeout=60) as response:
            return json.load(response)

    def timed(self, *args):
        began = time.monotonic()
        out = self.cli(*args)
        return time.monotonic() - began, out

    def peak_memory(self):
        return int(next(l for l in open(f"/proc/{self.proc.pid}/status") if l.startswith("VmHWM")).split()[1]) * 1024

    def memory(self):
        return int(next(l for l in open(f"/proc/{self.proc.pid}/status") if l.startswith("VmRSS")).split()[1]) * 1024

    def operation(self, kind):
        return next(o for o in self.cli("operation", "list") if o["kind"] == kind)

    def drop(self, cluster):
        self.cli("cluster", "delete", cluster, "--yes", "--skip-final-backup")

    def psql(self, cluster, sql):
        c = self.cli("cluster", "credentials", cluster)
        env = dict(os.environ, PGPASSWORD=c["password"])
        return run("psql", "-h", c["host"], "-p", str(c["port"]), "-U", c["user"], "-d", c["database"], "-Atqc", sql, env=env).strip()

    def pgbench(self, cluster, *args):
        c = self.cli("cluster", "credentials", cluster)
        env = dict(os.environ, PGPASSWORD=c["password"])
        run(pg("pgbench"), "-h", c["host"], "-p", str(c["port"]), "-U", c["user"], *args, c["database"], env=env)

    def data_of(self, cluster):
        node = next(n for n in self.cli("cluster", "show", cluster)["nodes"] if n["role"] == "primary")
        return f"{self.dir}/data/nodes/{node['id']}/data"

    def __exit__(self, *_):
        run(self.program, "down", "--engines", "--data-dir", self.dir + "/data", env=self.env, check=False)
        self.proc.wait(30)
        shutil.rmtree(self.dir, ignore_errors=True)


def pg(tool):
    versions = sorted(os.listdir("/usr/lib/postgresql"), key=int)
    return f"/usr/lib/postgresql/{versions[-1]}/bin/{tool}"


def address():
    return f"127.{random.randint(1, 60)}.{random.randint(1, 250)}.{random.randint(1, 250)}"


def size(path):
    return sum(os.lstat(os.path.join(d, f)).st_size for d, _, files in os.walk(path) for f in files)


class Scratch:
    """A directory that the engine's user may enter, gone afterwards."""
    def __enter__(self):
        self.path = tempfile.mkdtemp(prefix="peer-")
        os.chmod(self.path, 0o777)
        return self.path

    def __exit__(self, *_):
        shutil.rmtree(self.path, ignore_errors=True)


def same(what, found, wanted):
    if found != wanted:
        raise SystemExit(f"{what}: {found!r}, not {wanted!r}")


def publish(title, lines, note):
    """Prints a table."""
    if "debug" in os.path.realpath(BIN).split(os.sep):
        note = f"{note} Unoptimised build.".strip()
    print("\n".join([f"\n### {title}\n", *lines]) + (f"\n\n{note}" if note else ""), flush=True)


def figure(value: float) -> str:
    return f"{value:.0f}" if value >= 100 else f"{value:.3g}"


def table(title, rows, note=""):
    """rows: name -> list of numbers, the first row being ours."""
    lines = ["| | median | min | max | rounds | Mainstay / this |", "|---|---|---|---|---|---|"]
    ours = next(iter(rows.values()))
    for name, values in rows.items():
        ratios = [o / v for o, v in zip(ours, values) if v]
        ratio = f"{statistics.median(ratios):.2f}" if values is not ours and ratios else ""
        lines.append(f"| {name} | {figure(statistics.median(values))} | {figure(min(values))} | {figure(max(values))} | {len(values)} | {ratio} |")
    publish(title, lines, note)
    os.makedirs(os.path.join(ROOT, "bench/out"), exist_ok=True)
    with open(os.path.join(ROOT, "bench/out", title.split(",")[0].replace(" ", "-").lower() + ".json"), "w") as f:
        json.dump(rows, f, indent=1)
