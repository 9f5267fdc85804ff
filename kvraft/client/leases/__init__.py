"""The lease API.

leases               `client.lease` and automatic renewal
results              result types
"""
