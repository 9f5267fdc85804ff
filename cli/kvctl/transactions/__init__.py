"""The input and output of `kvctl txn`.

txn_text, txn_json  parsers
txn_result          results as JSON and as a table
"""
