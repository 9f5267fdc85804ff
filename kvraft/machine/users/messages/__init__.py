"""Sending messages, and what follows from it.

sends, permissions, recipients   a send, who may make it and whom it reaches
deduplication, device_payloads   records of accepted messages; a payload for each device
scheduled                        the checks of a scheduled message when it is due
edits, copies                    editing and deleting for everyone; its effect on each user
reactions                        setting a reaction; removing those of an erased user
imports, imported_views          importing history; its effects on the participants
imported_copies, import_plan     what each log has of an imported message; what a request must change
import_updates, import_limits    the source's edits, deletions and reactions; the space that they need
acknowledgements, read_markers   delivery and reading, and their receipts
leasing                          handing a queue's messages to several workers
clearing, cleared_rows           clearing a conversation for one user; what they have cleared
disappearing                     disappear times
"""
