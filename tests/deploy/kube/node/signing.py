"""Keys and certificates for the spec of a Certificate, with cert-manager's defaults."""

import datetime
import ipaddress
import re

from cryptography import x509
from cryptography.hazmat.primitives import hashes, serialization
from cryptography.hazmat.primitives.asymmetric import ec, ed25519, rsa

PEM = serialization.Encoding.PEM
CURVES = {256: ec.SECP256R1, 384: ec.SECP384R1, 521: ec.SECP521R1}
PURPOSES = {
    "server auth": x509.ExtendedKeyUsageOID.SERVER_AUTH,
    "client auth": x509.ExtendedKeyUsageOID.CLIENT_AUTH,
}


def load_key(pem):
    return serialization.load_pem_private_key(pem, None)


def new_key(spec):
    """Returns a private key in PEM."""
    wanted = spec.get("privateKey", {})
    is_pkcs8 = wanted.get("encoding") == "PKCS8"
    match wanted.get("algorithm", "RSA"):
        case "RSA":
            key = rsa.generate_private_key(65537, wanted.get("size", 2048))
        case "ECDSA":
            key = ec.generate_private_key(CURVES[wanted.get("size", 256)]())
        case _:
            key, is_pkcs8 = ed25519.Ed25519PrivateKey.generate(), True
    form = serialization.PrivateFormat.PKCS8 if is_pkcs8 else serialization.PrivateFormat.TraditionalOpenSSL
    return key.private_bytes(PEM, form, serialization.NoEncryption())


def sign(spec, key_pem, ca=None):
    """Returns a certificate in PEM. `ca` has the issuer's `tls.crt` and `tls.key`; None means self-signed."""
    key = load_key(key_pem)
    common_name = spec.get("commonName")
    subject = x509.Name([x509.NameAttribute(x509.NameOID.COMMON_NAME, common_name)] if common_name else [])
    issuer = x509.load_pem_x509_certificate(ca["tls.crt"]).subject if ca else subject
    issuer_key = load_key(ca["tls.key"]) if ca else key
    parts = re.findall(r"([\d.]+)([hms])", spec.get("duration", "2160h"))
    seconds = sum(float(number) * {"h": 3600, "m": 60, "s": 1}[unit] for number, unit in parts)
    now = datetime.datetime.now(datetime.UTC)
    end = now + datetime.timedelta(seconds=seconds)
    builder = x509.CertificateBuilder(
        issuer, subject, key.public_key(), x509.random_serial_number(), now, end
    )
    for extension, is_critical in _extensions(spec, key.public_key(), ca and issuer_key.public_key()):
        builder = builder.add_extension(extension, is_critical)
    digest = None if isinstance(issuer_key, ed25519.Ed25519PrivateKey) else hashes.SHA256()
    return builder.sign(issuer_key, digest).public_bytes(PEM)


def _extensions(spec, public_key, issuer_public_key):
    is_ca = spec.get("isCA", False)
    usages = spec.get("usages") or ["digital signature", "key encipherment"]
    yield x509.BasicConstraints(is_ca, None), True
    bits = {
        "digital_signature": "digital signature" in usages or "signing" in usages,
        "key_encipherment": "key encipherment" in usages,
        "key_agreement": "key agreement" in usages,
        "key_cert_sign": is_ca or "cert sign" in usages,
        "crl_sign": "crl sign" in usages,
    }
    if any(bits.values()):
        others = ("content_commitment", "data_encipherment", "encipher_only", "decipher_only")
        yield x509.KeyUsage(**bits, **dict.fromkeys(others, False)), True
    if purposes := [PURPOSES[each] for each in usages if each in PURPOSES]:
        yield x509.ExtendedKeyUsage(purposes), False
    if is_ca:
        yield x509.SubjectKeyIdentifier.from_public_key(public_key), False
    if issuer_public_key:
        yield x509.AuthorityKeyIdentifier.from_issuer_public_key(issuer_public_key), False
    names = [x509.DNSName(each) for each in spec.get("dnsNames", ())]
    names += [x509.IPAddress(ipaddress.ip_address(each)) for each in spec.get("ipAddresses", ())]
    if names:
        yield x509.SubjectAlternativeName(names), not spec.get("commonName")


def is_authority(pem):
    constraints = x509.load_pem_x509_certificate(pem).extensions.get_extension_for_class(
        x509.BasicConstraints
    )
    return constraints.value.ca
