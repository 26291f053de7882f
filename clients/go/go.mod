module synod.invalid/synod

go 1.27
