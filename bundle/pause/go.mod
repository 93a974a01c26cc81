module quorate.local/bundle/pause

go 1.27.0
