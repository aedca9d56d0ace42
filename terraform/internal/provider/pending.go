package provider

import (
	"cmp"
	"crypto/rand"
	"crypto/sha256"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"sync"

	"mainstay/terraform/internal/api"
)

// pendingCreate is the path of a file with the idempotency key of a creation whose result is not in the state yet.
// The file outlives a killed run, so that the next run repeats the request and gets the same object.
// The key is random: a key derived from the arguments would hand the object to any other configuration with the same arguments.
type pendingCreate string

// creating has the files of the creations that are running. It keeps two resources from sharing a file, and thereby an object.
var creating sync.Map

func pendingCreateOf(server, kind, address string) pendingCreate {
	directory := cmp.Or(os.Getenv("TF_DATA_DIR"), ".terraform")
	selected, _ := os.ReadFile(filepath.Join(directory, "environment"))
	workspace := cmp.Or(os.Getenv("TF_WORKSPACE"), string(selected), "default")
	hash := sha256.Sum256(fmt.Appendln(nil, workspace, server, kind, address))
	return pendingCreate(filepath.Join(directory, "mainstay", fmt.Sprintf("%x", hash)))
}

// key is empty if no creation is pending.
func (p pendingCreate) key() string {
	key, _ := os.ReadFile(string(p))
	return string(key)
}

func (p pendingCreate) forget() {
	os.Remove(string(p))
}

// run calls create with the pending key. If there is none, or it is outdated, run saves a new key and calls create with that.
// A key is outdated if its creation failed, its object is gone, or the arguments have changed.
func (p pendingCreate) run(create func(key *string) error) error {
	if _, isTaken := creating.LoadOrStore(p, true); isTaken {
		return errors.New("another resource of this configuration has the same name; rename one of them")
	}
	defer creating.Delete(p)
	if key := p.key(); key != "" {
		err := create(&key)
		isOutdated := errors.Is(err, api.ErrFailed) || api.IsNotFound(err) || api.HasCode(err, "idempotency_mismatch")
		if !isOutdated {
			return p.settle(err)
		}
	}
	key := rand.Text()
	if err := os.MkdirAll(filepath.Dir(string(p)), 0o700); err != nil {
		return err
	}
	if err := os.WriteFile(string(p), []byte(key), 0o600); err != nil {
		return err
	}
	return p.settle(create(&key))
}

// settle returns the creation's error, and deletes the key after a success, a failed operation or a name that is taken.
// After any other error the object may exist, so the key stays.
func (p pendingCreate) settle(err error) error {
	isTaken := api.HasCode(err, "name_taken") || api.HasCode(err, "database_exists") || api.HasCode(err, "already_exists")
	if err == nil || isTaken || errors.Is(err, api.ErrFailed) {
		p.forget()
	}
	if isTaken {
		return fmt.Errorf("%w; to manage the existing one, import it", err)
	}
	return err
}
