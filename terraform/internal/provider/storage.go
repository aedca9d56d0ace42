package provider

import (
	"context"

	"github.com/hashicorp/terraform-plugin-framework/types"

	"mainstay/terraform/internal/api"
)

const partOfLocation = defaulted | immutable | normalized

var storageAttributes = inProject(attributes{
	"name":          {types.StringType, required | immutable, "Name of the backup storage."},
	"kind":          {types.StringType, required | immutable, "One of local, s3, sftp, borg and snapshot."},
	"path":          {types.StringType, partOfLocation, "Directory, for local, sftp and snapshot."},
	"endpoint":      {types.StringType, partOfLocation, "URL of the S3 server."},
	"bucket":        {types.StringType, partOfLocation, "Name of an existing bucket."},
	"prefix":        {types.StringType, partOfLocation, "Folder in the bucket."},
	"host":          {types.StringType, partOfLocation, "Host of the SFTP server."},
	"port":          {types.Int32Type, partOfLocation, "Port of the SFTP server."},
	"user":          {types.StringType, partOfLocation, "User name for the SFTP server."},
	"repository":    {types.StringType, partOfLocation, "URL or directory of the Borg repository."},
	"s3_region":     {types.StringType, immutable, "Region that S3 requests are signed for. By default it is detected."},
	"path_style":    {types.StringType, immutable, "Addressing style of S3: auto, on or off."},
	"access_key":    {types.StringType, 0, "Access key ID for S3."},
	"secret_key":    {types.StringType, sensitive, "Secret access key for S3."},
	"session_token": {types.StringType, sensitive, "Session token of temporary S3 credentials."},
	"ca":            {types.StringType, 0, "Further CA certificates to trust for S3, in PEM format."},
	"host_key":      {types.StringType, 0, "Public key or fingerprint of the SSH server."},
	"ssh_key":       {types.StringType, sensitive, "Private key for the SSH server."},
	"password":      {types.StringType, sensitive, "Password for the SFTP server."},
	"region":        {types.StringType, 0, "Label for the location, such as eu-west."},
	"offsite":       {types.BoolType, defaulted, "Whether the storage survives the loss of Mainstay's machine. By default its kind decides."},
	"cover":         {types.BoolType, 0, "Whether existing clusters use the project's first off-site storage once it is created. Default: true."},
	"bandwidth":     {types.Int64Type, 0, "Limit for all transfers, in bytes per second."},
	"parallel":      {types.Int32Type, 0, "Most backups that are written at the same time."},
	"read_budget":   {types.StringType, defaulted, "Full reads a month for scrubs and restore tests: 0 to 31, or none. Default: 1 if off-site."},
})

// StorageLogin has the attributes that can be changed, but not read back.
type StorageLogin struct {
	AccessKey    types.String `tfsdk:"access_key"`
	SecretKey    types.String `tfsdk:"secret_key"`
	SessionToken types.String `tfsdk:"session_token"`
	CA           types.String `tfsdk:"ca"`
	HostKey      types.String `tfsdk:"host_key"`
	SSHKey       types.String `tfsdk:"ssh_key"`
	Password     types.String `tfsdk:"password"`
}

type storage struct {
	InProject
	Location
	StorageLogin
	S3Region   types.String `tfsdk:"s3_region"`
	PathStyle  types.String `tfsdk:"path_style"`
	Region     types.String `tfsdk:"region"`
	Offsite    types.Bool   `tfsdk:"offsite"`
	Cover      types.Bool   `tfsdk:"cover"`
	Bandwidth  types.Int64  `tfsdk:"bandwidth"`
	Parallel   types.Int32  `tfsdk:"parallel"`
	ReadBudget types.String `tfsdk:"read_budget"`
}

// create adds the storage. If one with the same name and location exists, for example because a destroy has kept it,
// create takes that one over.
func (t *storage) create(ctx context.Context, s session, key *string) error {
	existing := storage{InProject: t.InProject}
	if existing.read(ctx, s) == nil && existing.identity() == t.identity() {
		s.warn("The storage exists already", "Storage %s has the same location, and gets these credentials and limits.", t.name())
		return t.update(ctx, s, &existing)
	}
	body, err := withBudget(api.AddStorage{
		Name:         t.name(),
		Kind:         api.AddStorageKind(t.Kind.ValueString()),
		Cover:        toBool(t.Cover),
		Path:         toString(t.Path),
		Endpoint:     toString(t.Endpoint),
		Bucket:       toString(t.Bucket),
		Prefix:       toString(t.Prefix),
		Host:         toString(t.Host),
		Port:         toInt32(t.Port),
		User:         toString(t.User),
		Repository:   toString(t.Repository),
		S3Region:     toString(t.S3Region),
		PathStyle:    (*api.AddStoragePathStyle)(toString(t.PathStyle)),
		AccessKey:    toString(t.AccessKey),
		SecretKey:    toString(t.SecretKey),
		SessionToken: toString(t.SessionToken),
		Ca:           toString(t.CA),
		HostKey:      toString(t.HostKey),
		SshKey:       toString(t.SSHKey),
		Password:     toString(t.Password),
		Region:       toString(t.Region),
		Offsite:      toBool(t.Offsite),
		Bandwidth:    toInt64(t.Bandwidth),
		Parallel:     toInt32(t.Parallel),
	}, t.ReadBudget)
	if err != nil {
		return err
	}
	_, err = s.AddStorageWithBody(ctx, &api.AddStorageParams{IdempotencyKey: key}, "application/json", body)
	return err
}

// read finds the storage by name, not by ID: a change of the encryption key gives the name to a new storage.
func (t *storage) read(ctx context.Context, s session) error {
	found, err := api.Decode[api.Storage](s.ShowStorage(ctx, t.name(), nil))
	if err != nil {
		return err
	}
	t.Named = Named{types.StringValue(found.Id), types.StringValue(found.Name)}
	t.Location = locationOf(found)
	t.Region = types.StringPointerValue(found.Region)
	t.Offsite = types.BoolValue(found.Offsite)
	t.Bandwidth = types.Int64PointerValue(found.Bandwidth)
	t.Parallel = types.Int32PointerValue(found.Parallel)
	t.ReadBudget = budgetFromAPI(found.ReadBudget)
	return nil
}

// update always sends the region and the limits. It sends the login only if a part of it has changed, and then all of it.
func (t *storage) update(ctx context.Context, s session, prior *storage) error {
	body := api.PatchStorage{Region: toString(t.Region), Bandwidth: toInt64(t.Bandwidth), Parallel: toInt32(t.Parallel)}
	body.Offsite = toBool(changed(t.Offsite, prior.Offsite))
	if t.StorageLogin != prior.StorageLogin {
		body.AccessKey = toString(t.AccessKey)
		body.SecretKey = toString(t.SecretKey)
		body.SessionToken = toString(t.SessionToken)
		body.Ca = toString(t.CA)
		body.HostKey = toString(t.HostKey)
		body.SshKey = toString(t.SSHKey)
		body.Password = toString(t.Password)
	}
	encoded, err := withBudget(body, t.ReadBudget)
	if err != nil {
		return err
	}
	_, err = s.SetStorageWithBody(ctx, prior.id(), nil, "application/json", encoded)
	return err
}

func (t *storage) destroy(ctx context.Context, s session) error {
	_, err := s.RemoveStorage(ctx, t.id(), nil)
	if api.HasCode(err, "storage_in_use") || api.HasCode(err, "default_storage") {
		s.warn("The storage is kept", "Backups or schedules still need storage %s, so it only leaves the state. "+
			"Keep its files and credentials for as long as you may want to restore from it.", t.name())
		return nil
	}
	return err
}
