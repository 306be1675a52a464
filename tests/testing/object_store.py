"""Object stores on loopback: an imitation of S3 that can fail on demand, SeaweedFS, and Ceph.

All use TLS and verify signatures. `env` holds the variables with which Kiwi reaches the bucket at URL.
"""
import base64
import contextlib
import hashlib
import hmac
import http.client
import http.server
import json
import os
import re
import secrets
import ssl
import subprocess
import threading
import time
import urllib.parse
import uuid
from xml.etree import ElementTree
from xml.sax.saxutils import escape

from testing import certificates, paths
from testing.ports import free_port
from testing.wait import wait_until

BUCKET, KEY_ID, SECRET, REGION = "kiwi-test", "AKIAKIWI", "open/sesame+1", "eu-north-1"
URL = f"s3://{BUCKET}"
ROLE = "arn:aws:iam::1:role/kiwi+backup"
PAGE_KEYS = 50
PART_BYTES_MIN = 5 << 20


def environment(port):
    return {"AWS_ENDPOINT_URL": f"https://127.0.0.1:{port}", "AWS_CA_BUNDLE": str(certificates.node().ca),
            "AWS_ACCESS_KEY_ID": KEY_ID, "AWS_SECRET_ACCESS_KEY": SECRET, "AWS_SESSION_TOKEN": "",
            "AWS_REGION": REGION, "no_proxy": "127.0.0.1"}


def signature(secret, method, path, query, headers):
    """Returns Signature Version 4 of a request. `path` and `query` are decoded, and `headers` are the signed ones."""
    def encoded(text, safe=""):
        return urllib.parse.quote(text, safe=safe)
    names, now = sorted(headers), headers["x-amz-date"]
    canonical = "\n".join([
        method, encoded(path, "/"), "&".join(f"{name}={encoded(value)}" for name, value in sorted(query.items())),
        *(f"{name}:{headers[name]}" for name in names), "", ";".join(names), headers["x-amz-content-sha256"]])
    scope = [now[:8], REGION, "s3", "aws4_request"]
    text = "\n".join(["AWS4-HMAC-SHA256", now, "/".join(scope), hashlib.sha256(canonical.encode()).hexdigest()])
    key = f"AWS4{secret}".encode()
    for part in (*scope, text):
        key = hmac.digest(key, part.encode(), "sha256")
    return key.hex()


def etag(data):
    return f'"{hashlib.md5(data).hexdigest()}"'


class Refusal(Exception):
    """An error reply. The arguments are the HTTP status and S3's code, which is None for the reply of a proxy."""


class _Handler(http.server.BaseHTTPRequestHandler):
    protocol_version = "HTTP/1.1"
    disable_nagle_algorithm = True

    def _serve(self):
        store = self.server.store
        size = int(self.headers.get("content-length", 0))
        self.body = self.rfile.read(size)
        url = urllib.parse.urlsplit(self.path)
        self.resource = urllib.parse.unquote(url.path)
        self.bucket, _, self.key = self.resource[1:].partition("/")
        self.query = dict(urllib.parse.parse_qsl(url.query, keep_blank_values=True))
        self.loses_reply, self.blanks = False, 0
        try:
            with store.lock:
                if self.bucket:
                    store.authenticate(self)
                store.before(self)
                status, headers, body = store.answer(self) if self.bucket else store.assume_role(self)
        except Refusal as refusal:
            status, code = refusal.args
            headers = {}
            body = f"<Error><Code>{code}</Code><Message>refused</Message></Error>".encode() if code else b"a page"
        self.send_response(status)
        for name, value in (headers | {"Content-Length": self.blanks + len(body) + self.loses_reply}).items():
            self.send_header(name, value)
        self.end_headers()
        for _ in range(self.blanks):
            self.wfile.write(b" ")
            time.sleep(5)
        self.wfile.write(body)
        self.close_connection |= self.loses_reply

    do_GET = do_PUT = do_POST = do_DELETE = _serve

    def log_message(self, *unused):
        pass


class FakeS3:
    """One bucket in memory. `objects` maps keys to bytes, and `credentials` key ids to a secret and a session token.

    `before` is called with each request. It may raise a Refusal, or set the request's `loses_reply`, or the
    number of `blanks` that precede the body, five seconds apart.
    The path / is STS. It issues keys of ROLE for `web_token`, and says that they last `key_seconds`.
    """

    def __init__(self):
        self.objects, self.uploads, self._metadata = {}, {}, {}
        self.credentials = {KEY_ID: (SECRET, None)}
        self.web_token, self.key_seconds = "first.token", 3600
        self.before = lambda request: None
        self.lock = threading.RLock()
        self._server = http.server.ThreadingHTTPServer(("127.0.0.1", 0), _Handler)
        self._server.store = self
        self._server.handle_error = lambda *unused: None  # Tests kill their clients.
        context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
        context.load_cert_chain(certificates.node().cert, certificates.node().key)
        self._server.socket = context.wrap_socket(self._server.socket, server_side=True, do_handshake_on_connect=False)
        self.env = environment(self._server.server_port)

    def __enter__(self):
        threading.Thread(target=self._server.serve_forever, args=(0.02,), daemon=True).start()
        return self

    def __exit__(self, *unused):
        self._server.shutdown()
        self._server.server_close()

    def get(self, key):
        return self.objects[key]

    def put(self, key, data):
        with self.lock:
            self.objects[key] = data

    def delete(self, key):
        with self.lock:
            del self.objects[key]

    def keys(self, pattern=""):
        with self.lock:
            return sorted(key for key in self.objects if re.search(pattern, key))

    def authenticate(self, request):
        given = re.fullmatch(r"AWS4-HMAC-SHA256 Credential=(\w+)/\S+, ?SignedHeaders=(\S+), ?Signature=(\w+)",
                             request.headers.get("authorization", ""))
        secret, token = self.credentials.get(given and given[1], (None, None))
        if not secret or request.headers["x-amz-security-token"] != token:
            raise Refusal(403, "InvalidAccessKeyId")
        signed = {name: request.headers[name] for name in given[2].split(";")}
        required = {"host", *(name.lower() for name in request.headers if name.lower().startswith("x-amz-"))}
        if required - set(signed) or given[3] != signature(secret, request.command, request.resource, request.query,
                                                           signed):
            raise Refusal(403, "SignatureDoesNotMatch")
        md5 = base64.b64encode(hashlib.md5(request.body).digest()).decode()
        if (signed["x-amz-content-sha256"], signed.get("content-md5", md5)) != (
                hashlib.sha256(request.body).hexdigest(), md5):
            raise Refusal(400, "BadDigest")

    def assume_role(self, request):
        action = "AssumeRoleWithWebIdentity"
        if dict(urllib.parse.parse_qsl(request.body.decode())) != {
                "Action": action, "Version": "2011-06-15", "RoleArn": ROLE, "RoleSessionName": "kiwi",
                "WebIdentityToken": self.web_token}:
            return 400, {}, b"<ErrorResponse><Error><Code>InvalidIdentityToken</Code></Error></ErrorResponse>"
        key = {name: secrets.token_hex(8) for name in ("AccessKeyId", "SecretAccessKey", "SessionToken")}
        self.credentials[key["AccessKeyId"]] = key["SecretAccessKey"], key["SessionToken"]
        key["Expiration"] = time.strftime("%Y-%m-%dT%H:%M:%SZ", time.gmtime(time.time() + self.key_seconds))
        text = "".join(f"<{name}>{value}</{name}>" for name, value in key.items())
        for name in ("Credentials", f"{action}Result", f"{action}Response"):
            text = f"<{name}>{text}</{name}>"
        return 200, {}, text.encode()

    def answer(self, request):
        """Carries out the request, and returns the status, the headers and the body of the reply."""
        if request.bucket != BUCKET:
            raise Refusal(404, "NoSuchBucket")
        metadata = {name: value for name, value in request.headers.items() if name.startswith("x-amz-meta-")}
        if "list-type" in request.query:
            return self._list(request.query["prefix"], request.query.get("continuation-token", "=")[:-1])
        if "uploads" in request.query:
            upload_id = secrets.token_hex(4) + "+/="
            self.uploads[upload_id] = metadata, {}
            root = "InitiateMultipartUploadResult"
            return 200, {}, f"<{root}><UploadId>{upload_id}</UploadId></{root}>".encode()
        if "uploadId" in request.query:
            return self._continue_upload(request)
        if request.command == "PUT":
            return self._store(request, request.body, metadata)
        if request.command == "DELETE":
            self.objects.pop(request.key, None)
            return 204, {}, b""
        return self._read(request)

    def _list(self, prefix, after):
        names = {re.match("[^/]*/?", key[len(prefix):])[0] for key in self.objects if key.startswith(prefix)}
        rest = sorted(prefix + name for name in names if prefix + name > after)
        page = [escape(key) for key in rest[:PAGE_KEYS]]
        text = "".join(f"<CommonPrefixes><Prefix>{key}</Prefix></CommonPrefixes>" if key.endswith("/")
                       else f"<Contents><Key>{key}</Key></Contents>" for key in page)
        if len(rest) > PAGE_KEYS:
            text += f"<IsTruncated>true</IsTruncated><NextContinuationToken>{page[-1]}=</NextContinuationToken>"
        return 200, {}, f"<ListBucketResult>{text}</ListBucketResult>".encode()

    def _continue_upload(self, request):
        upload_id = request.query["uploadId"]
        if upload_id not in self.uploads:
            raise Refusal(404, "NoSuchUpload")
        metadata, parts = self.uploads[upload_id]
        if request.command == "PUT":
            parts[request.query["partNumber"], etag(request.body)] = request.body
            return 200, {"ETag": etag(request.body)}, b""
        del self.uploads[upload_id]
        if request.command == "DELETE":
            return 204, {}, b""
        chosen = [parts[part.findtext("PartNumber"), part.findtext("ETag")]
                  for part in ElementTree.fromstring(request.body)]
        if any(len(part) < PART_BYTES_MIN for part in chosen[:-1]):
            raise Refusal(400, "EntityTooSmall")
        return self._store(request, b"".join(chosen), metadata)

    def _store(self, request, data, metadata):
        # Like Ceph, this store compares If-Match with the tag without its quotes.
        present = etag(self.objects[request.key]).strip('"') if request.key in self.objects else None
        if request.headers.get("if-match", present) != present or (present and "if-none-match" in request.headers):
            raise Refusal(412, "PreconditionFailed")
        self.objects[request.key], self._metadata[request.key] = data, metadata
        return 200, {"ETag": etag(data)}, b""

    def _read(self, request):
        if request.key not in self.objects:
            raise Refusal(404, "NoSuchKey")
        data = self.objects[request.key]
        headers = self._metadata.get(request.key, {}) | {"ETag": etag(data)}
        if "range" not in request.headers:
            return 200, headers, data
        first, last = map(int, re.findall(r"\d+", request.headers["range"]))
        if first >= len(data):
            raise Refusal(416, "InvalidRange")
        part = data[first:last + 1]
        return 206, headers | {"Content-Range": f"bytes {first}-{first + len(part) - 1}/{len(data)}"}, part


class RealStore:
    """A store with one bucket, and with its data and its logs in `folder`. A subclass implements `start`."""

    def __init__(self, folder):
        self.folder, self.port, self._processes = folder, free_port(), []
        self.env = environment(self.port)
        folder.mkdir()

    def __enter__(self):
        try:
            self.start()
        except BaseException:
            self.kill()
            raise
        return self

    def __exit__(self, *unused):
        self.kill()

    def _spawn(self, *command, env=None):
        with open(self.folder / "server.log", "ab") as log:
            self._processes.append(subprocess.Popen(command, cwd=self.folder, env=env, stdout=log, stderr=log))

    def _await_service(self):
        """Waits until the store accepts and returns an object."""
        def serves():
            assert all(one.poll() is None for one in self._processes), (self.folder / "server.log").read_text()
            try:
                self.request("PUT", "")
                return self.request("PUT", "/probe", bytes(4096))[0] == self.request("GET", "/probe")[0] == 200
            except (OSError, http.client.HTTPException):
                return False
        wait_until(f"{type(self).__name__} serves", serves, seconds=180, pause=0.2)

    def kill(self):
        while self._processes:
            process = self._processes.pop()
            process.kill()
            process.wait()

    def get(self, key):
        return self.request("GET", f"/{key}")[1]

    def put(self, key, data):
        assert self.request("PUT", f"/{key}", data)[0] == 200

    def delete(self, key):
        assert self.request("DELETE", f"/{key}")[0] == 204

    def keys(self, pattern=""):
        keys = re.findall(r"<Key>(.*?)</Key>", self.request("GET", "")[1].decode())
        return sorted(key for key in keys if re.search(pattern, key))

    def request(self, method, path, body=b""):
        """Sends a request for `path` within the bucket, and returns the status and the body of the reply."""
        host, resource = f"127.0.0.1:{self.port}", f"/{BUCKET}{path}"
        now = time.strftime("%Y%m%dT%H%M%SZ", time.gmtime())
        headers = {"host": host, "x-amz-content-sha256": hashlib.sha256(body).hexdigest(), "x-amz-date": now}
        headers["authorization"] = (
            f"AWS4-HMAC-SHA256 Credential={KEY_ID}/{now[:8]}/{REGION}/s3/aws4_request, "
            f"SignedHeaders={';'.join(headers)}, Signature={signature(SECRET, method, resource, {}, headers)}")
        context = ssl.create_default_context(cafile=certificates.node().ca)
        with contextlib.closing(http.client.HTTPSConnection(host, timeout=30, context=context)) as connection:
            connection.request(method, resource, body, headers)
            reply = connection.getresponse()
            return reply.status, reply.read()


class SeaweedFS(RealStore):
    def __init__(self, folder):
        super().__init__(folder)
        self._ports = {name: self.port if name == "s3.port" else free_port()
                       for part in ("master", "volume", "filer", "s3")
                       for name in (f"{part}.port", f"{part}.port.grpc")}
        (folder / "s3.json").write_text(json.dumps({"identities": [{
            "name": "kiwi", "credentials": [{"accessKey": KEY_ID, "secretKey": SECRET}], "actions": ["Admin"]}]}))

    def start(self):
        certificate = certificates.node()
        options = self._ports | {
            "dir": self.folder, "ip": "127.0.0.1", "ip.bind": "127.0.0.1", "master.telemetry": "false",
            "master.volumeSizeLimitMB": 256, "volume.max": 100, "s3.port.iceberg": 0, "s3.config": "s3.json",
            "s3.cert.file": certificate.cert, "s3.key.file": certificate.key}
        self._spawn(paths.peer("seaweedfs"), "server", "-s3", *(f"-{name}={value}" for name, value in options.items()))
        self._await_service()


class Ceph(RealStore):
    """A monitor, an OSD that keeps its data in memory, and the S3 gateway. It can be started only once."""

    TREE = paths.ROOT / ".cache" / "ceph"  # deps/ceph.sh unpacks it.

    def _write_configuration(self, libraries):
        certificate = certificates.node()
        options = {
            "fsid": uuid.uuid4(), "mon_host": f"v2:127.0.0.1:{free_port()}", "run_dir": self.folder,
            "log_file": "", "mon_cluster_log_file": "", "admin_socket": "", "crash_dir": self.folder,
            "mon_data": self.folder / "mon", "osd_data": self.folder / "osd", "rgw_data": self.folder,
            "plugin_dir": libraries / "ceph", "erasure_code_dir": libraries / "ceph" / "erasure-code",
            "osd_class_dir": libraries / "rados-classes", "ms_bind_msgr1": "false",
            **{f"auth_{side}_required": "none" for side in ("cluster", "service", "client")},
            "ms_mon_client_mode": "crc",  # The gateway's default needs keys for the monitor.
            "osd_objectstore": "memstore", "osd_crush_chooseleaf_type": 0, "osd_pool_default_size": 1,
            "osd_pool_default_pg_num": 1, "osd_pool_default_pgp_num": 1, "mon_data_avail_crit": 0,
            "rgw_frontends": f"beast ssl_endpoint=127.0.0.1:{self.port} ssl_certificate={certificate.cert} "
                             f"ssl_private_key={certificate.key}"}
        lines = ["[global]", *(f"{name} = {value}" for name, value in options.items()),
                 "[osd]", "public_addr = 127.0.0.1", "cluster_addr = 127.0.0.1", ""]
        (self.folder / "ceph.conf").write_text("\n".join(lines))

    def start(self):
        (libraries,) = (self.TREE / "usr" / "lib").glob("*-linux-gnu")
        self._write_configuration(libraries)
        env = os.environ | {"CEPH_CONF": str(self.folder / "ceph.conf"), "PATH": str(self.TREE / "usr" / "bin"),
                            "LD_LIBRARY_PATH": f"{libraries}:{libraries}/ceph:{self.TREE}/lib/{libraries.name}"}
        (self.folder / "osd").mkdir()
        for daemon in (["ceph-mon", "--id", "a"], ["ceph-osd", "--id", "0"]):
            subprocess.run([*daemon, "--mkfs", "--no-mon-config"], env=env, check=True, timeout=120)
            self._spawn(*daemon, "-f", "--no-mon-config", env=env)
        subprocess.run(["radosgw-admin", "user", "create", "--uid=kiwi", "--display-name=kiwi",
                        f"--access-key={KEY_ID}", f"--secret={SECRET}"], env=env, check=True, timeout=180)
        self._spawn("radosgw", "-f", env=env)
        self._await_service()
        sockets = subprocess.run(["ss", "-Hltunp"], capture_output=True, text=True, check=True).stdout.splitlines()
        own = [line for line in sockets if any(f"pid={one.pid}," in line for one in self._processes)]
        assert own and all(line.split()[4].startswith("127.0.0.1:") for line in own), own
