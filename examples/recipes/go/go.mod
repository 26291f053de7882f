module recipes

go 1.27

require synod.invalid/synod v0.15.0

replace synod.invalid/synod => ../../../clients/go
