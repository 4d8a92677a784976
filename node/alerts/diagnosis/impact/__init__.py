"""What an incident does to users now, and the order of alerts that follows from it.

Events say only that a threshold was crossed, with the value at that moment. So each evaluation asks the proxies of all
nodes for the recent requests of the services involved (`traffic_reader.py`), pools them (`measurement.py`) and words
the result (`assessment.py`). The impact never decides whether an alert fires or a notification is sent.
"""
