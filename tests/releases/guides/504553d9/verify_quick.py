import strandline

with strandline.open("jobs", verify="quick") as journal:
    journal.append(strandline.Event("done", "/jobs", tags="job:7"))
    print(len(journal.select(tags="job:7")))  # prints: 1
