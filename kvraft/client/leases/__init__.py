"""The lease API.

leases               `client.lease` and automatic renewal
lease, results       result types
"""
