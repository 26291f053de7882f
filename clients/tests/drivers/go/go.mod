module driver

go 1.23

require synod.invalid/synod v0.12.0

replace synod.invalid/synod => ../../../go
