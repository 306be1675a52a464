"""Creates CAs and certificates for tests."""
import atexit
import dataclasses
import datetime
import functools
import ipaddress
import pathlib
import shutil
import ssl
import tempfile

from cryptography import x509
from cryptography.hazmat.primitives import hashes, serialization
from cryptography.hazmat.primitives.asymmetric import ec, rsa
from cryptography.x509.oid import ExtendedKeyUsageOID, NameOID

LOOPBACK = ("localhost", "127.0.0.1", "::1")
SERVER, CLIENT = ExtendedKeyUsageOID.SERVER_AUTH, ExtendedKeyUsageOID.CLIENT_AUTH


@dataclasses.dataclass(frozen=True)
class Certificate:
    """The files of a certificate, of its key, and of the CA that its holder trusts."""

    cert: pathlib.Path
    key: pathlib.Path
    ca: pathlib.Path

    def server_args(self):
        """Returns the options with which Kiwi or Redis uses this certificate."""
        return {"tls-cert-file": self.cert, "tls-key-file": self.key, "tls-ca-cert-file": self.ca}

    def cli_args(self):
        """Returns the arguments with which redis-cli uses this certificate."""
        return ["--tls", "--cert", str(self.cert), "--key", str(self.key), "--cacert", str(self.ca)]

    def context(self):
        """Returns a new context for a client that shows this certificate."""
        context = ssl.create_default_context(cafile=self.ca)
        context.load_cert_chain(self.cert, self.key)
        return context


def _alternative_name(host):
    if "://" in host:
        return x509.UniformResourceIdentifier(host)
    try:
        return x509.IPAddress(ipaddress.ip_address(host))
    except ValueError:
        return x509.DNSName(host)


def _builder(name, key, days):
    subject = x509.Name([x509.NameAttribute(NameOID.COMMON_NAME, name)])
    now = datetime.datetime.now(datetime.timezone.utc)
    builder = x509.CertificateBuilder(
        subject_name=subject, public_key=key.public_key(), serial_number=x509.random_serial_number())
    builder = builder.not_valid_before(now - datetime.timedelta(30)).not_valid_after(now + datetime.timedelta(days))
    return builder.add_extension(x509.SubjectKeyIdentifier.from_public_key(key.public_key()), False), subject


class CA:
    """A CA that writes its files into `folder`. `file` is its own certificate.

    With a `parent`, it is an intermediate CA.
    """

    def __init__(self, folder, name="ca", parent=None, days=3650):
        self.folder = pathlib.Path(folder)
        self.folder.mkdir(parents=True, exist_ok=True)
        self._key = ec.generate_private_key(ec.SECP256R1())
        builder, self._subject = _builder(name, self._key, days)
        signs_certificates = x509.KeyUsage(False, False, False, False, False, True, True, False, False)
        builder = builder.add_extension(x509.BasicConstraints(True, None), True).add_extension(signs_certificates, True)
        self.file = (parent or self)._sign(builder, name)

    def issue(self, name, hosts=LOOPBACK, *, days=365, usages=(SERVER, CLIENT), password=None, use_rsa=False):
        """Writes `name`.crt and `name`.key. `hosts` may hold URIs. With negative `days`, it has expired."""
        key = rsa.generate_private_key(65537, 2048) if use_rsa else ec.generate_private_key(ec.SECP256R1())
        builder = _builder(name, key, days)[0].add_extension(x509.ExtendedKeyUsage(usages), False)
        if hosts:
            builder = builder.add_extension(x509.SubjectAlternativeName(map(_alternative_name, hosts)), False)
        protection = serialization.BestAvailableEncryption(password.encode()) if password else None
        key_file = self.folder / f"{name}.key"
        key_file.write_bytes(key.private_bytes(serialization.Encoding.PEM, serialization.PrivateFormat.PKCS8,
                                               protection or serialization.NoEncryption()))
        return Certificate(self._sign(builder, name), key_file, self.file)

    def _sign(self, builder, name):
        issuer = x509.AuthorityKeyIdentifier.from_issuer_public_key(self._key.public_key())
        certificate = builder.issuer_name(self._subject).add_extension(issuer, False).sign(self._key, hashes.SHA256())
        file = self.folder / f"{name}.crt"
        file.write_bytes(certificate.public_bytes(serialization.Encoding.PEM))
        return file


@functools.cache
def shared_ca():
    """Returns the CA that all tests of this process share."""
    folder = tempfile.mkdtemp(prefix="kiwi-certificates-")
    atexit.register(shutil.rmtree, folder, ignore_errors=True)
    return CA(folder)


@functools.cache
def node():
    """Returns the certificate of servers on loopback."""
    return shared_ca().issue("node")


@functools.cache
def client():
    """Returns a client's certificate, which names no host."""
    return shared_ca().issue("client", hosts=(), usages=(CLIENT,))


@functools.cache
def context_of(certificate):
    """Returns a shared context for clients that show the certificate, or None without a certificate."""
    return certificate and certificate.context()


def client_context():
    return context_of(client())
