package provider

import (
	"cmp"
	"fmt"
	"regexp"
	"strconv"
	"strings"

	"github.com/hashicorp/terraform-plugin-framework/types"

	"mainstay/terraform/internal/api"
)

// Location has the attributes that say where a storage is. The API returns them as one string.
type Location struct {
	Kind       types.String `tfsdk:"kind"`
	Path       types.String `tfsdk:"path"`
	Endpoint   types.String `tfsdk:"endpoint"`
	Bucket     types.String `tfsdk:"bucket"`
	Prefix     types.String `tfsdk:"prefix"`
	Host       types.String `tfsdk:"host"`
	Port       types.Int32  `tfsdk:"port"`
	User       types.String `tfsdk:"user"`
	Repository types.String `tfsdk:"repository"`
}

const sshPort = 22

// The API writes locations as s3:ENDPOINT/BUCKET/PREFIX and sftp://USER@HOST:PORT/PATH.
var (
	s3Location   = regexp.MustCompile(`^s3:(https?://[^/]+/?)/([^/]+)/?(.*)$`)
	sftpLocation = regexp.MustCompile(`^sftp://([^/]+)@([^/]+):(\d+)/(.*)$`)
)

func locationOf(found api.Storage) Location {
	location := Location{Kind: types.StringValue(string(found.Kind))}
	if parts := s3Location.FindStringSubmatch(found.Location); parts != nil {
		location.Endpoint = types.StringValue(parts[1])
		location.Bucket = types.StringValue(parts[2])
		location.Prefix = types.StringValue(parts[3])
	} else if parts := sftpLocation.FindStringSubmatch(found.Location); parts != nil {
		port, _ := strconv.Atoi(parts[3])
		location.User = types.StringValue(parts[1])
		location.Host = types.StringValue(parts[2])
		location.Port = types.Int32Value(int32(port))
		location.Path = types.StringValue(parts[4])
	} else if found.Kind == api.StorageKindBorg {
		location.Repository = types.StringValue(found.Location)
	} else {
		location.Path = types.StringValue(found.Location)
	}
	return location
}

// identity returns a string by which locations can be compared. A missing port counts as 22, and any other missing part as empty.
func (l Location) identity() string {
	parts := []string{fmt.Sprint(cmp.Or(l.Port.ValueInt32(), sshPort))}
	for _, part := range []types.String{l.Kind, l.Path, l.Endpoint, l.Bucket, l.Prefix, l.Host, l.User, l.Repository} {
		parts = append(parts, part.ValueString())
	}
	return strings.Join(parts, "\n")
}
