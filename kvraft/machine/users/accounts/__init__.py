"""A user's own data, and how messages reach it.

devices, sessions, presence   devices and their connections
idle_devices                  which device a new one replaces
gateway_leases                the leases of gateways, which hold sessions
contacts, blocks              contact and block lists
dropped_messages              the messages that blocks have dropped
account_events                tells devices of changed contacts, blocks and settings
prekeys, settings             keys for end-to-end encryption; user settings
directory                     versions of device directories, and events for changed keys
conversation_settings         muting and disappearing messages
suspensions, quota_updates    commands that limit users
fanout                        queues a message or event for the devices of users
account_check                 invariant checks, with `conversation_check`
"""
