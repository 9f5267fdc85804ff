"""kvctl imports a changing source into two cells, again and again, while faults strike and users act.

source   the other system, and its export
story    the runs, the users between them, and the invariants
mutants  known bugs
"""
