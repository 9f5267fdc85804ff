"""`kvraft push`: a stateless worker that sends the entries of the push feed to APNs, FCM and Web Push.

Modules:

    worker              leases entries, sends them and reports the outcomes; start here
    commands            the command line
    process             runs the worker with its probes, or sends a test notification
    config              the settings
    keys                signing keys
    provider            what all providers share: notifications, outcomes and cached credentials
    apns, fcm, webpush  each provider's requests and responses
    https               the HTTP client
    metrics             the table of metrics

Only `process` and the modules below it need the extra `kvraft[push]`.
"""
