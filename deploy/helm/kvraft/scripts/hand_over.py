"""The handover Job: keeps the number of gateways when an autoscaler takes it over from Helm.

With server-side apply, Kubernetes resets a field that its last owner omits. The Job becomes a second owner.
"""

import os

from .api import apply_scale

if __name__ == "__main__":
    apply_scale(os.environ["DEPLOYMENT"], int(os.environ["REPLICAS"]), "kvraft-handover")
